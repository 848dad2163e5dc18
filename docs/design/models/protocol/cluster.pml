// The whole cluster: its failures, and what must hold once they have stopped. Read the files in the order below.
//
// Each "Go:" comment names the functions that implement the step or condition under it. off(x) is false unless switch x
// is chosen, check(p, c) asserts c for property p, and reach notes that its condition has held in some run.
// An `:: else` without a statement does nothing. A model's bounds are explained in ../ordering.pml.

#include "check.pml"
#include "switches.pml"
#include "raft.pml"
#include "state.pml"
#include "pd.pml"
#include "cutter.pml"
#include "region.pml"
#include "early.pml"
#include "reader.pml"
#include "txn.pml"

// Go: pd.Replica.Update, region.Replica.Stop
inline forget(n) {
  if
  :: group(n) == PD -> resetPd(n)
  :: else -> resetRegion(n)
  fi;
  if
  :: read.phase != IDLE && read.replica == n -> endRead()
  :: else
  fi
}

// Clears the entries that no log has, so that states which differ only in those count once.
// Go: region.Intake.Append
#define inNoLog(g) (raft[2 * (g)].log[i] != j + 1 && raft[2 * (g) + 1].log[i] != j + 1)
#define lostRecord records[j * (LOG + 1) + i]
#define lostPart parts[2 * (j * (LOG + 1) + i) + r - 1]
#define lostEntry entries[((r - 1) * TERMS + j) * (REGION_LOG + 1) + i]
inline clearLost() {
  for (j : 0 .. FAILOVERS) {
    for (i : 1 .. LOG) {
      for (r : 1 .. 2) {
        if
        :: j + 1 < term[PD] && inNoLog(PD) ->
          lostRecord.kind = 0; lostRecord.abort = 0;
          lostPart.upto = 0; lostPart.uptoTerm = 0; lostPart.cum = 0; lostPart.sealed = 0;
          lostPart.prepareAt = 0; lostPart.id = 0; lostPart.early = 0
        :: else
        fi;
        if
        :: j + 1 < term[r] && i <= REGION_LOG && inNoLog(r) ->
          lostEntry.write = 0; lostEntry.attempt = 0; lostEntry.upto = 0; lostEntry.cum = 0;
          lostEntry.sealed = 0; lostEntry.prepareAt = 0
        :: else
        fi
      }
    }
  }
  skip
}

// Go: pd.Replica.Update, region.Replica.Update
inline failover(g, source, length, known) {
  if :: g == PD -> printf("PD") :: else -> printf("region %d", g) fi;
  printf(" elects a leader for term %d, with %d entries of term %d's log\n", term[g] + 1, length, raft[source].led);
  reach(entry_lost, g != PD && entryAt(leader(g), raft[leader(g)].last).upto > length);
  reach(cut_lost, g == PD && raft[leader(g)].last > length && recordAt(leader(g), raft[leader(g)].last).kind != OPENING);
  reach(deposed_leader_returns, source == deposed(g) && length > committed[g]);
  failovers++;
  forget(deposed(g));
  elect(g, source, length, known);
  clearLost();
  if
  :: g == PD ->
    work(leader(PD), false);
    unrepeated[1] = (off(P4_repeat) -> committed[1] : 0);
    unrepeated[2] = (off(P4_repeat) -> committed[2] : 0)
  :: else -> fill(leader(g), 0, 0); passSilent(leader(g))
  fi
}

// PD has applied its log, and so can a follower that got no notice. A region has applied its log and all items, holds
// no lock, and PD holds none of its items.
#define pdSettled(p) (pd[p].applied == raft[p].last && !pd[p].trailing)
#define regionSettled(n) (region(n).index == raft[n].last && region(n).item == made[group(n)] && !locked(n) && \
  (!SEALS || orderOf(leader(PD), group(n)).forgotten == made[group(n)]))
#define hasTxn(r) contains(region(leader(r)).has, TXN)

// Go: pd.Replica.Idle, region.Replica.Idle
inline checkEnd() {
  check(Settles, pdSettled(leader(PD)) && regionSettled(leader(1)) && regionSettled(leader(2)) && read.phase == IDLE);
  check(Atomic, hasTxn(1) == hasTxn(2) || !contains(PARTICIPANTS, 1));
  check(Durable, hasTxn(2) || !contains(acked, TXN));
  // No two writes share a revision (put), so the revisions are dense if none exceeds their number.
  rev = FIRST_REVISION + region(leader(1)).cum + region(leader(2)).cum + hasTxn(2);
  check(Dense, pd[leader(PD)].rev == rev && revision[TXN] <= rev);
  for (w : 1 .. 2) {
    check(Dense, revision[w] <= rev);
    check(Durable, !contains(acked, w) || contains(region(leader(home[w])).has, w))
  }
  reach(all_acknowledged_after_all_failovers, ackedRev == FIRST_REVISION + WRITES + (ATTEMPTS > 0) && failovers == FAILOVERS);
  reach(acknowledged_with_failovers_of_both_kinds, acked != 0 && term[PD] > 1 && term[1] + term[2] > 2)
}

init {
  byte g, source, length, known;
  atomic {
    d_step {
      readSettings;
      for (g : 0 .. 2) {
        raft[leader(g)].led = 1;
        raft[leader(g)].log[0] = 1
      }
      g = 0;
      resetPd(0); resetPd(1);
      attempts = (ATTEMPTS > 0)
    }
    run Cutter(0); run Cutter(1);
    run Replica(2); run Replica(3); run Replica(4); run Replica(5);
    if :: EARLY_CUTS > 0 -> run Early(0); run Early(1) :: else fi;
    if :: READS -> run Reader() :: else fi;
    if :: ATTEMPTS > 0 -> run Coordinator(); run Participant(2); run Participant(3); run Participant(4); run Participant(5) :: else fi
  }

  do
  // Any group changes its leader. The new one has every committed entry, and any part of the rest.
  // Go: raftstore.Group.Leading
  :: atomic {
      mayFail ->
      if :: g = PD :: g = 1 :: g = 2 fi;
      if
      :: source = leader(g)
      :: canReturn(g) -> source = deposed(g)
      fi;
      length = committed[g];
      do :: length < raft[source].last -> length++ :: break od;
      if :: known = committed[g] :: committed[g] > 0 -> known = 0 fi;
      d_step { failover(g, source, length, known); g = 0; source = 0; length = 0; known = 0 }
    }

  // Failures may stop in any state.
  // Go: raftstore.Group.noteRole
  :: d_step {
      printf("failures stop\n");
      reach(coordinator_dies_between_prepares, calls[1] == bitOf(1) || calls[1] == bitOf(2));
      calm = true;
      for (g : 0 .. 2) {
        forget(deposed(g));
        stop(deposed(g));
        calls[g] = 0
      }
      clearLost();
      g = 0
    };
    break
  od;

  // From here every run must end, which the search for cycles through this label checks, and must end settled.
accept:
  atomic { timeout -> d_step { checkEnd() } }
}
