// Raft, as far as the rules depend on it. Votes, quorums and replication are left out.
//
// A group has two replicas here: its leader, and the previous leader, which does not know that it is deposed. That one
// still appends, applies and responds, but commits nothing. A follower appears when it is elected.

#define PD 0                  // groups 1 and 2 are the regions
#define TERMS (FAILOVERS + 1)
#define REGION_LOG 7          // what three bits hold; LOG is for PD, and is no smaller
#define group(n) ((n) / 2)
#define leader(g) (2 * (g) + term[g] % 2)
#define deposed(g) (2 * (g) + 1 - term[g] % 2)
#define running(n) (raft[n].led != 0)
#define current(n) (raft[n].led == term[group(n)])

typedef Raft {
  byte led;           // the term that it leads
  byte log[LOG + 1];  // terms only, since an index and a term identify an entry; index 0 opened term 1
  byte last;
  byte commit;        // as far as it knows
  byte open;          // the first entry of its term
}
Raft raft[6];
byte term[3] = 1;
byte committed[3];    // the true commit index

// Failures have stopped: no election, no deposed leader, no lost or old message, and no new request.
bool calm;

byte failovers;
#define mayFail (failovers < FAILOVERS && failovers < failoversMax)

// What a deposed leader appends can commit only after another election.
#define mayCommit(n) (current(n) || mayFail)

hidden byte i, j;

#define isCommitted(g, index, t) ((index) <= committed[g] && raft[leader(g)].log[index] == (t))

// A full log fails the search, so that the bound hides no behaviour.
// Go: raftstore.Group.Propose
inline append(n) {
  check(Bounded, raft[n].last < (group(n) == PD -> LOG : REGION_LOG));
  raft[n].last++;
  raft[n].log[raft[n].last] = raft[n].led
}

// Entries of earlier terms commit together with the first entry of this one.
// Go: raftstore.Group.Committed
#define canCommit(n) (current(n) && raft[n].commit < raft[n].last)
inline commitNext(n) {
  raft[n].commit = max(raft[n].commit + 1, raft[n].open);
  committed[group(n)] = raft[n].commit
}

// The deposed leader, or a follower of it, may win if it has every committed entry. What was overwritten can then commit.
#define canReturn(g) (running(deposed(g)) && raft[deposed(g)].last >= committed[g] && \
  isCommitted(g, committed[g], raft[deposed(g)].log[committed[g]]))

// A new leader has the log of replica `source` through `length`, and knows that it is committed through `known`.
// Go: raftstore.Group.Leading
inline elect(g, source, length, known) {
  term[g]++;
  for (i : 0 .. LOG) {
    raft[leader(g)].log[i] = (i <= length -> raft[source].log[i] : 0)
  }
  raft[leader(g)].led = term[g];
  raft[leader(g)].last = length;
  raft[leader(g)].commit = known;
  append(leader(g));
  raft[leader(g)].open = length + 1
}

// Go: raftstore.Group.noteRole
inline stop(n) {
  for (i : 0 .. LOG) {
    raft[n].log[i] = 0
  }
  raft[n].led = 0; raft[n].last = 0; raft[n].commit = 0; raft[n].open = 0
}
