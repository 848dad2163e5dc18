// Regions report, and PD's leader proposes cuts.
//
// No report is stored. Until failures stop, a cut takes from each region nothing, or a report through any committed
// entry. That covers lost, repeated and reordered reports, and those of followers. Afterwards it takes the leader's
// present report, which is repeated until its item arrives (P4).

hidden Report taken[3];
hidden byte from, useful, awaits;
byte unrepeated[3];       // with P4_repeat off, the reports through this index went to an earlier leader of PD

// A report of replica n that covers (from, through]. Its seals are those through `sealsThrough`.
// Go: region.Intake.Report, region.Intake.extend, region.Intake.earlyPart
inline build(part, n, through, sealsThrough) {
  part.upto = entryAt(n, through).upto;
  part.uptoTerm = raft[n].log[part.upto];
  part.cum = entryAt(n, through).cum - (off(P1_cumulative) -> entryAt(n, from).cum : 0);
  part.sealed = entryAt(n, sealsThrough).sealed;
  part.prepareAt = (entryAt(n, through).prepareAt > from -> entryAt(n, through).prepareAt : 0);
  part.id = (part.prepareAt > 0 -> idOf(entryAt(n, part.prepareAt).attempt) : 0)
}

#define reportFrom(n) (off(P2_interval) -> region(n).index : region(n).upto)
#define newestUpto(r) (made[r] > 0 -> itemOf(r, made[r]).upto : 0)
#define sealsReported(n, through) (off(P4_committed_seal) -> raft[n].last : (through))

// Whether the leader's present report would move the region or free an item.
// Go: pd/order.ClientCore.Wants, pd/order.ClientCore.tickReports, pd/order.ClientCore.learn
#define commitEntry(r) entryAt(leader(r), raft[leader(r)].commit)
#define hasNews(p, r) (raft[leader(r)].commit > unrepeated[r] && \
  (reportFrom(leader(r)) <= orderOf(p, r).upto || off(P2_gap)) && \
  (commitEntry(r).upto > orderOf(p, r).upto || commitEntry(r).sealed > orderOf(p, r).forgotten))

// Go: pd/order.Cutter.Free, pd.Replica.propose
#define free(p) (pdOpened(p) && pd[p].applied >= pd[p].inFlight && pd[p].pending == 0)

// Go: pd.earlyCuts.needsSuccessor
#define needsSuccessor(p) (pd[p].trailing && !off(Y4_successor))

// A prepared participant asks for an abort (T6). Until failures stop, the coordinator may ask at any time too.
// Go: region.lockTable.tick, region.leader.ownerDown, router/txn.Coordinator.ask
#define waitsFor(n, a) (region(n).prepared != 0 && idOf(region(n).prepared) == (a) && !off(T6_ask))
#define abortAsked(p, a) ((a) <= ATTEMPTS && canAbort(p, a) && \
  (calm -> waitsFor(leader(1), a) || waitsFor(leader(2), a) : contains(preparing, a)))

// Other reports say nothing new, or the same as the one through the entry before.
#define adds(p, r, index) (entryAt(leader(r), index).upto == (index) && (index) > orderOf(p, r).upto || \
  entryAt(leader(r), index).sealed > max(entryAt(leader(r), (index) - 1).sealed, orderOf(p, r).forgotten))

// Chooses what a cut takes from region r: a report through `through`, which is an early part if `offerer` is a replica.
// Y1 only limits when a region offers, so any leader may offer here, and the offer may be old.
// Go: pd/order.Cutter.Offer, pd/early.Proposer.Offer, region.leader.coupleEarly
#define canOffer(n) (!calm && earlyCuts < EARLY_CUTS && abort == 0 && running(n) && lastEntry(n).upto > raft[n].open)
inline choose(p, r, through, offerer) {
  if
  :: calm -> through = (hasNews(p, r) -> raft[leader(r)].commit : 0)
  :: !calm -> through = committed[r]; do :: through > 0 -> through-- :: through == 0 || adds(p, r, through) -> break od
  :: canOffer(leader(r)) -> offerer = leader(r)
  :: canOffer(deposed(r)) -> offerer = deposed(r)
  fi;
  if
  :: offerer != 0 -> through = raft[offerer].open + 1; do :: through < raft[offerer].last -> through++ :: break od
  :: else
  fi
}

// Keeps the chosen report if it moves the region or seals an item, and leaves no gap (P2).
// Go: pd/order.Cutter.take, pd/early.Proposer.Offered, pd/early.Proposer.Extend
inline take(p, through, offerer) {
  j = (offerer != 0 -> offerer : leader(r));
  // An old report may start before the sender's last item. Only one that starts late can leave a gap.
  from = (calm || offerer != 0 -> reportFrom(j) : (off(P2_gap) -> newestUpto(r) : 0));
  reach(reporter_ahead_of_pd, through > 0 && newestUpto(r) > orderOf(p, r).upto);
  i = (offerer != 0 && !off(Y1_committed_seal) && raft[j].commit < through -> raft[j].commit : sealsReported(j, through));
  build(taken[r], j, through, i);
  taken[r].early = (offerer != 0);
  if
  :: through > 0 && (from <= orderOf(p, r).upto || off(P2_gap)) &&
     (taken[r].sealed <= orderOf(p, r).newest || off(P2_gap)) &&
     (offerer == 0 -> moves(p, r, taken[r]) || seals(p, r, taken[r]) : moves(p, r, taken[r]) && taken[r].uptoTerm == raft[j].led) ->
    reach(overlapping_report, from < orderOf(p, r).upto && taken[r].upto > orderOf(p, r).upto);
    useful = useful | bitOf(r);
    awaits = awaits | (offerer != 0 -> bitOf(r) : 0)
  :: else
  fi
}

// Go: pd.Replica.propose, pd/order.Cutter.Next, pd/order.Cutter.Proposed, pd/early.Proposer.Proposed
#define newPart(p) partAt(p, raft[p].last, r)
inline proposeCut(p) {
  append(p);
  pd[p].inFlight = raft[p].last;
  recordAt(p, raft[p].last).kind = (awaits != 0 -> EARLY_CUT : CUT);
  recordAt(p, raft[p].last).abort = abort;
  for (r : 1 .. 2) {
    if
    :: contains(useful, r) ->
      newPart(p).upto = taken[r].upto; newPart(p).uptoTerm = taken[r].uptoTerm; newPart(p).cum = taken[r].cum;
      newPart(p).sealed = taken[r].sealed; newPart(p).early = taken[r].early;
      newPart(p).prepareAt = taken[r].prepareAt; newPart(p).id = taken[r].id;
      printf("  region %d: up to entry %d of term %d, sealed through item %d\n", r, taken[r].upto, taken[r].uptoTerm, taken[r].sealed);
      if :: taken[r].early -> printf("    this part is early\n") :: else fi
    :: else
    fi
  }
  if
  :: awaits != 0 ->
    earlyCuts++;
    pd[p].pending = raft[p].last;
    pd[p].awaited = (off(Y3_all_parts) && contains(awaits, 1) -> bitOf(1) : awaits)
  :: else
  fi
}

proctype Cutter(byte p) {
  byte abort, through1, through2, offerer1, offerer2;
end:
  do
  // Go: pd.Replica.Work
  :: d_step { canCommit(p) -> printf("PD of term %d commits\n", raft[p].led); commitNext(p); work(p, false) }

  // Go: pd.Replica.propose
  :: atomic {
      free(p) && mayCommit(p) &&
      (!calm || hasNews(p, 1) || hasNews(p, 2) || needsSuccessor(p) || abortAsked(p, 1) || abortAsked(p, 2)) ->
      if
      :: abortAsked(p, 1) -> abort = 1
      :: abortAsked(p, 2) -> abort = 2
      :: !calm || hasNews(p, 1) || hasNews(p, 2) || needsSuccessor(p)
      fi;
      choose(p, 1, through1, offerer1);
      choose(p, 2, through2, offerer2);
      d_step {
        useful = 0; awaits = 0;
        r = 1; take(p, through1, offerer1);
        r = 2; take(p, through2, offerer2);
        if
        :: useful != 0 || abort != 0 || needsSuccessor(p) ->
          printf("PD of term %d proposes a cut as its entry %d\n", raft[p].led, raft[p].last + 1);
          if :: abort != 0 -> printf("  it aborts attempt %d\n", abort) :: else fi;
          proposeCut(p)
        :: else
        fi;
        abort = 0; through1 = 0; through2 = 0; offerer1 = 0; offerer2 = 0
      }
    }
  od
}
