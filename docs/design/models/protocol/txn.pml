// One transaction over both regions. pd.pml decides its attempts, and region.pml applies the decision.
//
// The coordinator may die before any of its steps, and is dead when failures stop. Its calls may be lost or arrive
// late. A call to prepare is executed at most once.

#define isDirect(attempt) (DIRECT && (attempt) == 1)

// No holder, and no write that is not numbered yet.
// Go: region.lockTable.grant, region.leader.inFlight
#define grantable(n) (mayEvaluate(n) && !locked(n) && (lastEntry(n).upto <= region(n).index || off(T1_earlier_writes)))

// A direct attempt locks and evaluates here, and compares the key with its first version (T7). Any other needs its
// grant (T1).
// Go: region.leader.evaluateDirect, region.directPrepare.evaluatePuts, region.leader.proposePrepares
#define accepts(n, attempt) (contains(calls[attempt], group(n)) && (isDirect(attempt) -> \
  grantable(n) && (region(n).cum == 0 || off(T7_compare)) : \
  region(n).lock == (attempt) && !region(n).proposed && (!region(n).regranted || off(T1_number)) || \
  off(T1_grant) && mayEvaluate(n) && !locked(n)))
inline prepare(n, which) {
  printf("region %d of term %d prepares attempt %d\n", group(n), raft[n].led, which);
  calls[which] = calls[which] & ~bitOf(group(n));
  region(n).lock = which;
  region(n).proposed = true;
  append(n); fill(n, 0, which)
}

proctype Participant(byte n) {
end:
  do
  // Go: region.leader.grantLocks, router/txn.Coordinator.Locked
  :: d_step {
      !calm && !isDirect(attempts) && !contains(preparing, attempts) && !contains(granted, group(n)) && grantable(n) ->
      printf("region %d of term %d grants a lock to attempt %d\n", group(n), raft[n].led, attempts);
      region(n).lock = attempts;
      granted = granted | bitOf(group(n));
      seenBy(attempts, group(n)) = region(n).cum
    }

  // A repeated request for the lock arrives before the prepare, and nobody waits for the response.
  // Go: region.lockTable.request
  :: d_step {
      !calm && contains(granted & calls[attempts], group(n)) && grantable(n) ->
      printf("region %d of term %d grants the lock again\n", group(n), raft[n].led);
      reach(granted_again_after_write, region(n).cum != seenBy(attempts, group(n)));
      region(n).lock = attempts;
      region(n).regranted = true
    }

  // Go: region.lockTable.tick, region.leader.takeRelease
  :: d_step {
      region(n).lock != 0 && !region(n).proposed ->
      printf("region %d of term %d releases its lock\n", group(n), raft[n].led);
      region(n).lock = 0;
      region(n).regranted = false
    }

  // Go: region.leader.serveTxns
  :: d_step { accepts(n, 1) -> prepare(n, 1) }
  :: d_step { accepts(n, 2) -> prepare(n, 2) }
  od
}

// Go: router.Router.attempts
inline retry() {
  printf("the coordinator begins another attempt\n");
  attempts++;
  granted = 0
}

#define mayRetry (!calm && attempts < ATTEMPTS && contains(preparing, attempts))

proctype Coordinator() {
end:
  do
  // Go: router/txn.Coordinator.Start, router/txn.Coordinator.Evaluated
  :: d_step {
      !calm && !contains(preparing, attempts) && (isDirect(attempts) || granted == BOTH) ->
      printf("the coordinator sends the prepares of attempt %d\n", attempts);
      preparing = preparing | bitOf(attempts);
      calls[attempts] = PARTICIPANTS
    }

  // A participant may refuse for many reasons. The coordinator then retries even if it cannot reach PD.
  // Go: router/txn.Coordinator.Prepared, router/txn.Coordinator.Asked
  :: d_step { mayRetry && contains(calls[attempts], 1) -> calls[attempts] = calls[attempts] & ~bitOf(1); retry() }
  :: d_step { mayRetry && contains(calls[attempts], 2) -> calls[attempts] = calls[attempts] & ~bitOf(2); retry() }

  // Go: router/txn.Coordinator.Asked
  :: d_step { mayRetry && decision[idOf(attempts)] == ABORTED -> retry() }
  od
}
