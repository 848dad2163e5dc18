// A replica n of a region proposes, seals and applies.

hidden byte rev, w;

// Go: region.leader.mayEvaluate
#define mayEvaluate(n) (running(n) && (region(n).index >= raft[n].open || off(E2_opened)))

// Go: region.leader.blocked, region.lockTable.begin
#define locked(n) (region(n).lock != 0 || region(n).prepared != 0)

// Fills the entry that was just appended. Any entry but a term's first seals the items that its leader has applied.
// Go: region.Intake.Seals, region.Intake.summarise, region.entryInfo.addTo
#define previous(n) entryAt(n, raft[n].last - 1)
inline fill(n, theWrite, theAttempt) {
  lastEntry(n).write = theWrite;
  lastEntry(n).attempt = theAttempt;
  lastEntry(n).sealed = max(previous(n).sealed, (SEALS -> region(n).item : 0));
  lastEntry(n).cum = previous(n).cum + (theWrite != 0);
  lastEntry(n).prepareAt = (theAttempt != 0 -> raft[n].last : previous(n).prepareAt);
  lastEntry(n).upto = (theWrite != 0 || theAttempt != 0 || off(O2_unreported) -> raft[n].last : previous(n).upto)
}

// Go: region.Intake.silentAhead
#define nextEntry(n) entryAt(n, region(n).index + 1)
inline passSilent(n) {
  do
  :: region(n).index < raft[n].commit && nextEntry(n).upto <= region(n).index && !off(O2_apply_silent) &&
     (nextEntry(n).sealed <= region(n).item || off(O2_sealed_first)) -> region(n).index++
  :: else -> break
  od;
  skip
}

// The next item comes from PD's stream or from a seal in the replica's log. Until failures stop, an old frame may
// bring one that PD has forgotten. A replica ignores those that an applied entry seals.
// Go: pd/order.Core.AppendItems, region.Intake.AddItem, region.Intake.Wanted
#define held(r, number) ((number) > orderOf(leader(PD), r).forgotten && (number) <= orderOf(leader(PD), r).newest)
#define arrives(n) (region(n).item < made[group(n)] && entryAt(n, region(n).index).sealed <= region(n).item && \
  (!calm || held(group(n), region(n).item + 1) || lastEntry(n).sealed > region(n).item && !off(O1_from_seal)))

// Go: region.Intake.Next
#define nextItem(n) itemOf(group(n), region(n).item + 1)
#define matches(n) (nextItem(n).upto <= raft[n].last && \
  (nextItem(n).upto <= raft[n].commit || raft[n].log[nextItem(n).upto] == nextItem(n).uptoTerm || off(O1_term)))

// Go: region.applier.putEffects
inline put(n, what, at) {
  check(Agreed, revision[what] == 0 || revision[what] == at);
  for (w : 1 .. TXN) {
    check(Agreed, w == what || revision[w] != at)
  }
  reach(applied_by_two_replicas, revision[what] != 0 && what != TXN);
  revision[what] = at;
  region(n).has = region(n).has | bitOf(what)
}

// Go: region.command.settle, region.applier.reply, region.applier.applied
inline acknowledge(what) {
  printf("  write %d is acknowledged at revision %d\n", what, revision[what]);
  acked = acked | bitOf(what);
  ackedRev = max(ackedRev, revision[what])
}

// Go: region.applier.applyDecisions
inline applyDecision(n) {
  if
  :: nextItem(n).decision != UNDECIDED && (region(n).prepared != 0 || !off(P3_entries_first)) ->
    check(Atomic, region(n).prepared != 0 && idOf(region(n).prepared) == nextItem(n).id);
    if
    :: nextItem(n).decision == COMMITTED ->
      // Only the last attempt may take effect, since the coordinator took any other for not executed.
      check(Atomic, region(n).prepared == attempts);
      put(n, TXN, nextItem(n).txnRev)
    :: else -> reach(abort_of_prepared, true)
    fi;
    if
    :: region(n).lock == region(n).prepared -> region(n).lock = 0; region(n).proposed = false
    :: else
    fi;
    region(n).prepared = 0
  :: else
  fi
}

// The product stops the process if an item contradicts the log or the recount (O3). Here that must never happen.
// Go: region.Intake.Next, region.applyPass.add, region.applier.applyItem, region.applier.applyPrepares, region.Intake.Applied
inline applyItem(n) {
  check(Agreed, raft[n].log[nextItem(n).upto] == nextItem(n).uptoTerm || off(O1_term));
  check(Agreed, nextItem(n).upto > region(n).index || nextItem(n).upto == region(n).upto);
  check(Agreed, entryAt(n, nextItem(n).upto).sealed <= region(n).item);
  if
  :: off(P3_entries_first) -> applyDecision(n)
  :: else
  fi;
  rev = nextItem(n).base;
  for (i : region(n).index + 1 .. nextItem(n).upto) {
    if
    :: entryAt(n, i).write != 0 ->
      rev++;
      region(n).cum++;
      put(n, entryAt(n, i).write, rev);
      if
      :: raft[n].log[i] == raft[n].led -> // its client waits here
        check(Durable, isCommitted(group(n), i, raft[n].led));
        reach(acknowledged_by_deposed_leader, !current(n) && i > raft[n].commit);
        acknowledge(entryAt(n, i).write)
      :: else
      fi
    :: entryAt(n, i).attempt != 0 ->
      check(Atomic, region(n).prepared == 0);
      region(n).prepared = entryAt(n, i).attempt
    :: else
    fi
  }
  check(Agreed, rev == nextItem(n).base + nextItem(n).count);
  if
  :: !off(P3_entries_first) -> applyDecision(n)
  :: else
  fi;
  region(n).index = max(region(n).index, nextItem(n).upto);
  region(n).upto = nextItem(n).upto;
  raft[n].commit = max(raft[n].commit, nextItem(n).upto);
  region(n).item++
}

// The durable position is left out, so a new leader applies its log from the start. Locks end with their term (T1).
// Go: region.NewReplica, region.Replica.setRole, region.leader.setRole
inline resetRegion(n) {
  region(n).index = 0; region(n).item = 0; region(n).upto = 0; region(n).cum = 0; region(n).has = 0;
  region(n).prepared = 0; region(n).lock = 0; region(n).proposed = false; region(n).regranted = false
}

proctype Replica(byte n) {
end:
  do
  // The regions are alike, so the first write goes to region 1.
  // Go: region.leader.proposeEntry, region.draft.handle, region.draft.propose
  :: d_step {
      !calm && sent < WRITES && (sent > 0 || group(n) == 1) && mayEvaluate(n) && (!locked(n) || off(T1_later_writes)) ->
      sent++;
      home[sent] = group(n);
      printf("region %d of term %d appends write %d\n", group(n), raft[n].led, sent);
      append(n); fill(n, sent, 0)
    }

  // Go: region.leader.sealIdle
  :: d_step {
      SEALS && mayEvaluate(n) && mayCommit(n) && lastEntry(n).sealed < region(n).item ->
      printf("region %d of term %d seals item %d\n", group(n), raft[n].led, region(n).item);
      append(n); fill(n, 0, 0)
    }

  // A leader seals all the items that it holds, so one whose apply is behind seals ahead of it.
  // Go: region.Intake.Seals
  :: d_step {
      SEALS && !calm && mayEvaluate(n) && mayCommit(n) && max(lastEntry(n).sealed, region(n).item) < made[group(n)] ->
      printf("region %d of term %d seals item %d before applying it\n", group(n), raft[n].led, made[group(n)]);
      reach(sealed_before_apply, true);
      append(n); fill(n, 0, 0);
      lastEntry(n).sealed = made[group(n)]
    }

  // Go: region.Intake.Commit
  :: d_step { canCommit(n) -> printf("region %d of term %d commits\n", group(n), raft[n].led); commitNext(n); passSilent(n) }

  // Go: region.applier.apply, region.applyPass.step, region.applyPass.commit
  :: d_step {
      running(n) && arrives(n) && matches(n) ->
      printf("region %d of term %d applies item %d\n", group(n), raft[n].led, region(n).item + 1);
      reach(item_only_in_seal, calm && !held(group(n), region(n).item + 1));
      applyItem(n); passSilent(n)
    }
  od
}
