// The outcome of an early cut, for its proposer and for a leader that inherits it. cutter.pml proposes the cut.

// Apply has stopped before an undecided cut.
#define stopped(p) (pd[p].applied < raft[p].commit)
#define stoppedPart(p, r) partAt(p, pd[p].applied + 1, r)
#define partCommitted(p, r) (!stoppedPart(p, r).early || isCommitted(r, stoppedPart(p, r).upto, stoppedPart(p, r).uptoTerm))

// Whether the ordinary report through `through` confirms the pending cut's early part (Y3).
// Go: pd/early.Proposer.Report
#define reported(r, through) entryAt(leader(r), through).upto
#define confirms(p, r, through) (partAt(p, pd[p].pending, r).upto <= reported(r, through) && \
  (partAt(p, pd[p].pending, r).uptoTerm == raft[leader(r)].log[reported(r, through)] || off(Y3_term)))
// An old report helps only if the one through the part's own entry does.
#define confirmed(p, r) (contains(pd[p].awaited, r) && (confirms(p, r, raft[leader(r)].commit) || \
  !calm && partAt(p, pd[p].pending, r).upto <= committed[r] && confirms(p, r, partAt(p, pd[p].pending, r).upto)))

// What replica n responds about the last entry of an early part: the table of Y6.
// Go: region.committedLog.fate, region.Intake.describe
#define knownThrough(n) (off(Y6_committed_only) -> raft[n].last : raft[n].commit)
#define fate(n, part) (part.upto <= region(n).index -> \
    (region(n).upto < part.upto -> LOST : (raft[n].log[region(n).upto] == part.uptoTerm -> COMMITTED : UNDECIDED)) : \
  (part.upto <= knownThrough(n) -> (raft[n].log[part.upto] == part.uptoTerm -> COMMITTED : LOST) : \
  (raft[n].log[knownThrough(n)] > part.uptoTerm && !off(Y6_later_term) -> LOST : UNDECIDED)))

// Go: pd.earlyCuts.decide
#define inquires(p) (stopped(p) && pd[p].applied + 1 < raft[p].open && !pd[p].recorded && \
  (raft[p].commit >= raft[p].open || off(Y6_opened)))
#define unknown(p, r) (stoppedPart(p, r).early && !contains(pd[p].found, r))
#define responds(p, n) (inquires(p) && !pd[p].lost && running(n) && unknown(p, group(n)) && \
  fate(n, stoppedPart(p, group(n))) != UNDECIDED)

// Go: pd/early.Inquiry.Learn
inline learn(p, n) {
  printf("PD of term %d learns from region %d of term %d that its part is ", raft[p].led, group(n), raft[n].led);
  if
  :: fate(n, stoppedPart(p, group(n))) == LOST -> printf("lost\n"); pd[p].lost = true
  :: else -> printf("committed\n"); pd[p].found = pd[p].found | bitOf(group(n))
  fi
}

// Go: pd.proposeEntry
inline record(p, theKind) {
  append(p);
  recordAt(p, raft[p].last).kind = theKind
}

proctype Early(byte p) {
  byte confirming;
  bool noticed;
end:
  do
  // A report confirms an early part, or the proposer's notice arrives.
  // Go: pd.Replica.confirm, raftstore.Group.takeNotice, pd.Replica.Update
  :: atomic {
      if
      :: confirmed(p, 1) -> confirming = bitOf(1)
      :: confirmed(p, 2) -> confirming = bitOf(2)
      :: !calm && stopped(p) && (nextRecord(p).notified ||
           off(Y3_proposer) && pd[p].pending == 0 && partCommitted(p, 1) && partCommitted(p, 2)) -> noticed = true
      fi;
      d_step {
        if
        :: noticed -> printf("PD of term %d gets the proposer's notice\n", raft[p].led)
        :: else -> printf("PD of term %d takes a report of region %d as a confirmation\n", raft[p].led, (confirming == bitOf(1) -> 1 : 2))
        fi;
        reach(kept_by_notice, noticed);
        pd[p].awaited = pd[p].awaited & ~confirming;
        work(p, noticed);
        confirming = 0; noticed = false
      }
    }

  // The timeout may end at any time after the cut has committed (Y5).
  // Go: pd/early.Proposer.Overdue, pd/early.Proposer.Dropping
  :: d_step {
      pd[p].awaited != 0 && pd[p].pending <= raft[p].commit && !pd[p].dropping && !off(Y5_give_up) ->
      printf("PD of term %d gives up waiting, and proposes to drop its early cut\n", raft[p].led);
      reach(dropped_although_committed, partCommitted(p, 1) && partCommitted(p, 2));
      reach(dropped_with_one_of_two_parts, stoppedPart(p, 1).early && stoppedPart(p, 2).early && partCommitted(p, 1) != partCommitted(p, 2));
      record(p, (off(Y4_none_behind) -> CUT : DROP));
      pd[p].dropping = true
    }

  // Go: pd.earlyCuts.inquire, pd.Host.serveFates
  :: d_step { responds(p, 2) -> learn(p, 2) }
  :: d_step { responds(p, 3) -> learn(p, 3) }
  :: d_step { responds(p, 4) -> learn(p, 4) }
  :: d_step { responds(p, 5) -> learn(p, 5) }

  // Go: pd/early.Inquiry.Outcome, pd.earlyCuts.decide
  :: d_step {
      inquires(p) && (pd[p].lost || !unknown(p, 1) && !unknown(p, 2) || off(Y6_no_timeout)) ->
      outcome = (pd[p].lost || unknown(p, 1) || unknown(p, 2) -> DROPPED : KEPT);
      if
      :: outcome == KEPT -> printf("PD of term %d keeps the inherited cut\n", raft[p].led)
      :: else -> printf("PD of term %d drops the inherited cut\n", raft[p].led)
      fi;
      reach(inherited_and_dropped, outcome == DROPPED);
      reach(inherited_after_acknowledgement, outcome == KEPT && ackedRev > pd[p].rev);
      record(p, (outcome == KEPT -> CUT : DROP));
      pd[p].recorded = true
    }
  od
}
