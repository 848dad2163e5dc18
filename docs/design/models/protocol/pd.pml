// PD applies its log: cuts become items, and decide attempts. p is a replica of PD, and r a region.

hidden Item fresh[3];     // of the cut that is being applied, by region
hidden byte moved, late[3], outcome, notice, r, id; // hidden variables last for one step, and are no part of a state

#define appliedRecord(p) recordAt(p, pd[p].applied)
#define appliedPart(p) partAt(p, pd[p].applied, r)

// Go: pd/order.Core.judge
#define moves(p, r, part) (part.upto > orderOf(p, r).upto && part.uptoTerm >= orderOf(p, r).uptoTerm && \
  (part.cum >= orderOf(p, r).cum || off(P1_cumulative)))
#define seals(p, r, part) (part.upto <= orderOf(p, r).upto && part.sealed > orderOf(p, r).forgotten)

// Go: pd/order.txns.ended
#define ended(p, which) (pd[p].decided == (which) || (which) <= pd[p].forgotten)

// Go: pd/order.Core.enter, pd/order.txns.prepare
inline enter(p, part) {
  if
  :: part.prepareAt > orderOf(p, r).upto || part.prepareAt > 0 && off(P2_known_facts) ->
    if
    :: pd[p].prepared[part.id] == 0 && ended(p, part.id) && (pd[p].decided == part.id -> !off(T3_aborted) : !off(T3_forgotten)) ->
      late[r] = part.id
    :: else -> pd[p].prepared[part.id] = pd[p].prepared[part.id] | bitOf(r)
    fi
  :: else
  fi
}

// Go: pd/order.Core.move
inline move(p, part) {
  check(Durable, isCommitted(r, part.upto, part.uptoTerm));
  moved = moved | bitOf(r);
  fresh[r].count = (off(P1_cumulative) -> part.cum : part.cum - orderOf(p, r).cum);
  fresh[r].base = pd[p].rev;
  pd[p].rev = pd[p].rev + fresh[r].count;
  orderOf(p, r).upto = part.upto;
  orderOf(p, r).uptoTerm = part.uptoTerm;
  orderOf(p, r).cum = orderOf(p, r).cum + fresh[r].count;
  check(Dense, orderOf(p, r).cum == entryAt(leader(r), part.upto).cum)
}

// Go: pd/order.Core.tell
inline tell(p, which, verdict) {
  fresh[r].decision = verdict;
  fresh[r].id = which;
  fresh[r].txnRev = (verdict == COMMITTED -> pd[p].rev : 0)
}

// Go: pd/order.Core.settle
inline settle(p, which, verdict) {
  check(Atomic, decision[which] == UNDECIDED || decision[which] == verdict);
  decision[which] = verdict;
  pd[p].forgotten = max(pd[p].forgotten, pd[p].decided);
  pd[p].decided = which;
  for (r : 1 .. 2) {
    if
    :: contains(pd[p].prepared[which], r) -> tell(p, which, verdict)
    :: else
    fi
  }
  pd[p].prepared[which] = 0
}

#define canAbort(p, which) (pd[p].prepared[which] != 0 || !ended(p, which))

// Aborts come first, then late prepares, then complete attempts (T3).
// Go: pd/order.Core.decide, pd/order.Core.abort, router/txn.Coordinator.Asked
inline decide(p) {
  if
  :: appliedRecord(p).abort != 0 && canAbort(p, appliedRecord(p).abort) -> settle(p, appliedRecord(p).abort, ABORTED)
  :: else
  fi;
  for (r : 1 .. 2) {
    if
    :: late[r] != 0 ->
      reach(late_prepare, true);
      reach(prepare_of_forgotten_attempt, pd[p].decided != late[r]);
      tell(p, late[r], ABORTED)
    :: else
    fi
  }
  for (id : 1 .. 2) {
    if
    :: pd[p].prepared[id] == PARTICIPANTS || pd[p].prepared[id] != 0 && off(T3_last_prepare) ->
      reach(commit_in_early_cut, appliedRecord(p).kind == EARLY_CUT);
      reach(commit_in_inherited_cut, appliedRecord(p).kind == EARLY_CUT && decision[id] == UNDECIDED && pd[p].applied < raft[p].open);
      reach(commit_after_write, pd[p].rev > FIRST_REVISION);
      reach(commit_of_second_attempt, id == 2);
      check(Isolated, seenBy(id, 1) == orderOf(p, 1).cum && seenBy(id, 2) == orderOf(p, 2).cum);
      pd[p].rev++;
      settle(p, id, COMMITTED);
      // A coordinator that asks for an abort learns of the commit from PD, maybe before any region does.
      acked = acked | bitOf(TXN);
      ackedRev = max(ackedRev, pd[p].rev)
    :: else
    fi
  }
}

// The first replica to make an item records it. Every other must make the same.
// Go: pd/order.Core.move, pd/order.Core.tell, pd.feed.cut
#define newestItem(p) itemOf(r, orderOf(p, r).newest)
#define agree(field, value) \
  if :: orderOf(p, r).newest > made[r] -> newestItem(p).field = value :: else -> check(Agreed, newestItem(p).field == value) fi
inline emit(p) {
  check(Bounded, orderOf(p, r).newest < ITEMS);
  orderOf(p, r).newest++;
  agree(upto, orderOf(p, r).upto); agree(uptoTerm, orderOf(p, r).uptoTerm);
  agree(count, fresh[r].count); agree(base, fresh[r].base);
  agree(decision, fresh[r].decision); agree(id, fresh[r].id); agree(txnRev, fresh[r].txnRev);
  made[r] = max(made[r], orderOf(p, r).newest);
  if
  :: off(P4_retain) -> orderOf(p, r).forgotten = orderOf(p, r).newest
  :: else
  fi
}

// Entries by region, then decisions (P3).
// Go: pd/order.Core.Apply, pd/order.Core.forget
inline applyCut(p) {
  pd[p].cut++;
  moved = 0;
  for (r : 1 .. 2) {
    late[r] = 0; fresh[r].count = 0; fresh[r].base = 0; fresh[r].decision = UNDECIDED; fresh[r].id = 0; fresh[r].txnRev = 0;
    if
    :: moves(p, r, appliedPart(p)) ->
      orderOf(p, r).forgotten = max(orderOf(p, r).forgotten, appliedPart(p).sealed);
      enter(p, appliedPart(p));
      move(p, appliedPart(p))
    :: seals(p, r, appliedPart(p)) -> orderOf(p, r).forgotten = appliedPart(p).sealed
    :: else
    fi
  }
  reach(cut_of_two_regions, moved == BOTH && fresh[1].count > 0 && fresh[2].count > 0);
  decide(p);
  for (r : 1 .. 2) {
    if
    :: contains(moved, r) || fresh[r].decision != UNDECIDED -> emit(p)
    :: else
    fi
  }
}

// The outcome of the entry after the applied one. `noticed` says that a notice names it.
// Go: pd.earlyCuts.outcome, pd.decisionOf, pd/early.Proposer.Keeps
#define nextRecord(p) recordAt(p, pd[p].applied + 1)
inline findOutcome(p, noticed) {
  outcome = UNDECIDED;
  if
  :: nextRecord(p).kind != EARLY_CUT || noticed || off(Y2_wait) -> outcome = KEPT
  :: else ->
    if
    :: pd[p].pending == pd[p].applied + 1 && pd[p].awaited == 0 && (!pd[p].dropping || off(Y5_never_both)) ->
      reach(kept_by_proposer, true);
      reach(kept_by_deposed_proposer, !current(p));
      nextRecord(p).notified = true;
      outcome = KEPT
    :: else ->
      for (j : pd[p].applied + 2 .. raft[p].commit) {
        if
        :: outcome == UNDECIDED && recordAt(p, j).kind == DROP -> outcome = DROPPED
        :: outcome == UNDECIDED && (recordAt(p, j).kind == CUT || recordAt(p, j).kind == EARLY_CUT) -> outcome = KEPT
        :: outcome == UNDECIDED && recordAt(p, j).kind == OPENING && off(Y2_opening) -> outcome = KEPT
        :: else
        fi
      }
    fi
  fi
}

// Applies what is committed, up to an undecided early cut. Every step of PD ends with this, as a turn of Work does.
// Go: pd.Replica.apply, pd.Replica.applyEntry, pd.earlyCuts.passed
inline work(p, noticed) {
  notice = noticed;
  do
  :: pd[p].applied < raft[p].commit || off(Y3_committed) && pd[p].applied < pd[p].pending ->
    findOutcome(p, notice);
    notice = false;
    if
    :: outcome == UNDECIDED -> break
    :: else -> pd[p].applied++
    fi;
    if
    :: appliedRecord(p).kind == EARLY_CUT ->
      check(Agreed, appliedRecord(p).outcome == UNDECIDED || appliedRecord(p).outcome == outcome);
      appliedRecord(p).outcome = outcome;
      pd[p].found = 0; pd[p].lost = false
    :: else
    fi;
    if
    :: pd[p].pending == pd[p].applied -> pd[p].pending = 0; pd[p].awaited = 0; pd[p].dropping = false
    :: else
    fi;
    if
    :: appliedRecord(p).kind != OPENING -> pd[p].trailing = (appliedRecord(p).kind == EARLY_CUT && outcome == KEPT)
    :: else
    fi;
    if
    :: (appliedRecord(p).kind == CUT || appliedRecord(p).kind == EARLY_CUT) && outcome == KEPT -> applyCut(p)
    :: else
    fi
  :: else -> break
  od;
  skip
}

// Checkpoints are left out, so a new leader applies its log from the start.
// Go: pd.NewReplica, pd.earlyCuts.reset, pd/order.Cutter.Role
inline resetPd(p) {
  pd[p].applied = 0; pd[p].cut = 0; pd[p].rev = FIRST_REVISION; pd[p].inFlight = 0; pd[p].trailing = false;
  pd[p].pending = 0; pd[p].awaited = 0; pd[p].dropping = false;
  pd[p].found = 0; pd[p].lost = false; pd[p].recorded = false;
  pd[p].decided = 0; pd[p].forgotten = 0;
  for (r : 1 .. 2) {
    pd[p].prepared[r] = 0;
    orderOf(p, r).upto = 0; orderOf(p, r).uptoTerm = 0; orderOf(p, r).cum = 0;
    orderOf(p, r).newest = 0; orderOf(p, r).forgotten = 0
  }
}
