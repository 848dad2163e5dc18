// A client reads one key at a read point, again and again. A read fails if the replica that it waits for stops.
//
// A read that begins later must see more, and one that is served sooner sees less. So a read begins when PD confirms
// its quorum, and takes several steps at once where it need not wait.

#define IDLE 0
#define AT_PD 1
#define AT_REGION 2

typedef Read {
  unsigned phase : 2;
  unsigned replica : 3;
  unsigned index : 4;     // Raft's read index
  unsigned rev : 3;       // at PD, the highest acknowledged before the read; at the region, the read point's
  unsigned newest : 3     // the region's newest item at the replica's watermark
}
Read read;

// Go: pd/order.Reads.Fail
inline endRead() {
  read.phase = IDLE; read.replica = 0; read.index = 0; read.rev = 0; read.newest = 0
}

// A deposed leader cannot confirm its quorum (S1).
// Go: pd.Replica.serveReads, pd/order.Reads.Confirmed
#define confirmsQuorum(p) (!calm && read.phase == IDLE && running(p) && (current(p) || off(S1_quorum)) && \
  (pdOpened(p) || off(S1_opened) || off(Y7_wait) && raft[p].commit >= raft[p].open))
inline beginRead(p) {
  printf("PD of term %d confirms a read that must see revision %d\n", raft[p].led, ackedRev);
  reach(read_waits_for_early_cut, stopped(p));
  read.phase = AT_PD; read.replica = p; read.rev = ackedRev;
  read.index = (off(Y7_wait) -> pd[p].applied : raft[p].commit)
}

// Go: pd/order.Reads.Ready, pd.Replica.readPoint
#define pointReady (read.phase == AT_PD && pd[read.replica].applied >= read.index)
inline givePoint() {
  printf("the read point is revision %d\n", pd[read.replica].rev);
  check(Fresh, pd[read.replica].rev >= read.rev);
  reach(read_point_after_failover, read.rev > FIRST_REVISION && raft[read.replica].led > 1);
  read.rev = pd[read.replica].rev
}

// Any replica p of PD may send the watermark, which must reach the read point's cut (S3). It names the region's newest
// item, even if it has forgotten that (S2).
// Go: pd.feed.ack, pd/order.ClientCore.settle, pd/order.ClientCore.State
#define marks(p) (running(p) && (pd[p].cut >= pd[read.replica].cut || off(S3_watermark)))
inline mark(p, n) {
  printf("region %d of term %d gets watermark %d\n", group(n), raft[n].led, pd[p].cut);
  read.phase = AT_REGION; read.replica = n; read.index = 0;
  read.newest = (off(S2_newest) && orderOf(p, group(n)).forgotten == orderOf(p, group(n)).newest -> 0 : orderOf(p, group(n)).newest)
}

// Go: region.reader.completeFor, region.reader.Read
#define resolved (read.phase == AT_REGION && (region(read.replica).item >= read.newest || off(S3_applied)))
#define unapplied(number) itemOf(group(read.replica), number)
inline serve() {
  printf("region %d of term %d serves the read\n", group(read.replica), raft[read.replica].led);
  for (w : 1 .. 2) {
    if
    :: home[w] == group(read.replica) && revision[w] != 0 && revision[w] <= read.rev ->
      check(Fresh, contains(region(read.replica).has, w));
      reach(read_at_new_leader, contains(acked, w) && raft[read.replica].led > 1);
      reach(read_at_deposed_leader, contains(acked, w) && !current(read.replica))
    :: else
    fi
  }
  reach(read_sees_transaction, contains(region(read.replica).has, TXN) && revision[TXN] <= read.rev);
  // Nor does it miss a write that no replica has applied yet, or its region's part of a transaction.
  for (i : region(read.replica).item + 1 .. made[group(read.replica)]) {
    check(Fresh, unapplied(i).count == 0 || unapplied(i).base >= read.rev);
    check(Fresh, unapplied(i).decision != COMMITTED || unapplied(i).txnRev > read.rev)
  }
  endRead()
}

proctype Reader() {
  byte p, n;
end:
  do
  // Go: pd/order.Client.ReadPoint
  :: atomic {
      if
      :: d_step { confirmsQuorum(0) -> beginRead(0) }
      :: d_step { confirmsQuorum(1) -> beginRead(1) }
      :: pointReady
      fi;
      if
      :: pointReady && SERVED_READS ->
        if :: marks(0) -> p = 0 :: marks(1) -> p = 1 fi;
        if :: running(2) -> n = 2 :: running(3) -> n = 3 :: running(4) -> n = 4 :: running(5) -> n = 5 fi;
        d_step { givePoint(); mark(p, n); if :: resolved -> serve() :: else fi; p = 0; n = 0 }
      :: pointReady && !SERVED_READS -> d_step { givePoint(); endRead() }
      :: else
      fi
    }

  // Go: region.reader.awaitComplete
  :: d_step { resolved -> reach(read_waits_for_item, true); serve() }
  od
}
