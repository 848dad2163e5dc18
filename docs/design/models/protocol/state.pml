// What logs, messages and replicas hold. Each region has one key. Fields have few bits, because each state is stored.

#define ITEMS 5          // of one region; a search that needs more fails
#define FIRST_REVISION 1 // order.FirstRevision
#define BOTH (bitOf(1) | bitOf(2)) // regions
#define TXN 3            // the transaction, beside writes 1 and 2

// An entry of a region's log is a write, a prepare, or silent.
typedef Entry {
  unsigned write : 2;
  unsigned attempt : 2;   // that it prepares
  // These sum up the log through this entry, as region.entryInfo.addTo does.
  unsigned upto : 3;      // the last entry that is not silent
  unsigned cum : 2;       // writes
  unsigned sealed : 3;    // the highest sealed item
  unsigned prepareAt : 3  // the last prepare
}
Entry entries[2 * TERMS * (REGION_LOG + 1)];
#define entryAt(n, index) entries[((group(n) - 1) * TERMS + raft[n].log[index] - 1) * (REGION_LOG + 1) + (index)]
#define lastEntry(n) entryAt(n, raft[n].last)

// pdpb.Report, as a part of a cut. A part with upto 0 is absent.
typedef Report {
  unsigned upto : 3;
  unsigned uptoTerm : 2;
  unsigned cum : 2;
  unsigned sealed : 3;
  unsigned prepareAt : 3; // a fact: the lock allows only one prepare that is not ordered
  unsigned id : 2;        // of that prepare's attempt
  bit early
}

// An entry of PD's log (pd.Entry).
#define OPENING 0
#define CUT 1
#define EARLY_CUT 2
#define DROP 3
typedef Record {
  unsigned kind : 2;
  unsigned abort : 2;     // an event: the id of the attempt to abort
  // For the checks:
  unsigned outcome : 2;   // of an early cut, at the first replica that passed it
  bit notified            // the proposer has sent its notice
}
Record records[TERMS * (LOG + 1)];
Report parts[2 * TERMS * (LOG + 1)];
#define place(p, index) ((raft[p].log[index] - 1) * (LOG + 1) + (index))
#define recordAt(p, index) records[place(p, index)]
#define partAt(p, index, r) parts[2 * place(p, index) + (r) - 1]

// Outcomes of early cuts and of attempts, and fates of entries.
#define UNDECIDED 0
#define KEPT 1
#define DROPPED 2
#define COMMITTED 1
#define ABORTED 2
#define LOST 2

// pdpb.Item. The table has all that were ever made. A stream or a seal carries only the number of one.
typedef Item {
  unsigned upto : 3;
  unsigned uptoTerm : 2;
  unsigned count : 3;
  unsigned base : 3;
  unsigned decision : 2;
  unsigned id : 2;        // of the decided attempt
  unsigned txnRev : 3
}
Item items[2 * ITEMS];
byte made[3];
#define itemOf(r, number) items[((r) - 1) * ITEMS + (number) - 1]

// order.regionOrder
typedef Order {
  unsigned upto : 3;
  unsigned uptoTerm : 2;
  unsigned cum : 2;
  unsigned newest : 3;
  unsigned forgotten : 3  // PD holds the items above it
}
Order orders[4];
#define orderOf(p, r) orders[2 * (p) + (r) - 1]

typedef Pd {
  unsigned applied : 4;
  unsigned cut : 4;
  unsigned rev : 3;
  unsigned inFlight : 4;  // its last cut
  bit trailing;           // the last applied cut is an early one
  // early.Proposer
  unsigned pending : 4;
  unsigned awaited : 3;   // regions
  bit dropping;
  // early.Inquiry
  unsigned found : 3;     // regions whose entry is committed
  bit lost;
  bit recorded;
  // order.txns, with room for one decision
  unsigned decided : 2;
  unsigned forgotten : 2;
  byte prepared[3]        // regions, by the id of an open attempt
}
Pd pd[2];
#define pdOpened(p) (running(p) && pd[p].applied >= raft[p].open)

// region.Position and the lock table
typedef Region {
  unsigned index : 3;
  unsigned item : 3;
  unsigned upto : 3;
  unsigned cum : 2;       // also the version of the key, without the transaction
  unsigned has : 4;       // applied writes
  unsigned prepared : 2;  // an attempt
  unsigned lock : 2;      // an attempt
  bit proposed;           // the lock is used for a prepare
  bit regranted           // its grant has another number than the one that the coordinator has
}
Region regions[4];
#define region(n) regions[(n) - 2]

// What clients know, and what the checks remember.
byte sent;                // writes
byte home[TXN];           // a write's region
byte revision[TXN + 1];   // of a write, at the first replica that applied it
byte acked;               // writes
byte ackedRev;            // the highest acknowledged revision
byte earlyCuts;

// The transaction compares both keys. Region 1 may have nothing to write, so T2 alone makes it a participant.
#define PARTICIPANTS (off(T2_readers) -> bitOf(2) : BOTH)
#define idOf(attempt) (off(T4_new_id) -> 1 : (attempt))
byte attempts;            // begun so far
byte granted;             // regions, for the last attempt
byte calls[3];            // by attempt, the regions whose prepare is on its way
byte preparing;           // attempts that have sent their prepares
byte seen[4];             // by attempt and region, the version of the key in its grant; 0 if it is direct
#define seenBy(attempt, r) seen[2 * ((attempt) - 1) + (r) - 1]
byte decision[3];         // by id, at the first PD replica that made it
