package region

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/region/regionpb"
)

// aheadHost is a leader whose reads ahead wait for the test. It is also its replica's engine, to count reads.
type aheadHost struct {
	*host
	mvcc.Store
	order        *fakeOrder
	jobs         []*ReadAhead
	reads        int
	beforeCommit func()
}

func newAheadHost() *aheadHost {
	h := &aheadHost{order: newFakeOrder(&testDesc)}
	h.host = newHost(1, testDesc, func(c *Config) { c.ReadAhead = func(a *ReadAhead) { h.jobs = append(h.jobs, a) } })
	h.Store, h.r.cfg.Engine = h.store, h
	h.lead(6)
	h.commit(11)
	return h
}

func (h *aheadHost) Get(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	h.reads++
	return h.Store.Get(key, at)
}

func (h *aheadHost) Head(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	h.reads++
	return h.Store.Head(key, at)
}

func (h *aheadHost) NewBatch() mvcc.Batch { return hookedBatch{h.Store.NewBatch(), h} }

type hookedBatch struct {
	mvcc.Batch
	h *aheadHost
}

func (b hookedBatch) Commit() error {
	if f := b.h.beforeCommit; f != nil {
		b.h.beforeCommit = nil
		f()
	}
	return b.Batch.Commit()
}

type writeResult struct {
	resp *pb.TxnResponse
	err  error
}

// send queues a write, and returns its reads ahead, if any.
func (h *aheadHost) send(w Write) (*writeResult, *ReadAhead) {
	res := &writeResult{}
	w.Reply = func(resp *pb.TxnResponse, err error) { res.resp, res.err = resp, err }
	h.jobs = nil
	if h.r.Write(&w); h.jobs == nil {
		return res, nil
	}
	return res, h.jobs[0]
}

// settle applies what is queued.
func (h *aheadHost) settle() {
	h.work()
	h.commit(h.log.LastIndex())
	report, _ := h.r.BuildReport()
	h.order.order(&report, 0)
	h.feed(h.order)
	must(h.fatal)
}

func (h *aheadHost) do(w Write) *writeResult {
	res, job := h.send(w)
	if job != nil {
		job.Read()
		job.Finish()
	}
	h.settle()
	return res
}

func (h *aheadHost) evict() {
	for _, key := range []string{"w", "x", "y", "yy"} {
		h.r.leader.ev.recent.note(&mvcc.Version{Key: []byte(key)})
	}
}

func txnOf(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }

func TestEvaluationReadsNothingThatWasReadAhead(t *testing.T) {
	key := []byte("k")
	get, put := rangeOp(&pb.RangeRequest{Key: key}), putOp(&pb.PutRequest{Key: key})
	for name, w := range map[string]Write{
		"put":           {Txn: txnOf(put)},
		"new key":       {Txn: putTxn("new", "")},
		"prev_kv":       {Txn: txnOf(putOp(&pb.PutRequest{Key: key, PrevKv: true}))},
		"delete":        {Txn: txnOf(deleteOp(&pb.DeleteRangeRequest{Key: key}))},
		"nested get":    {Txn: txnOf(txnOp(txnOf(get, put)))},
		"value compare": {Txn: &pb.TxnRequest{Compare: []*pb.Compare{{Key: key, Target: pb.Compare_VALUE, Result: pb.Compare_NOT_EQUAL}}, Success: []*pb.RequestOp{put}}},
		"failed update": {IfWrites: true, Txn: &pb.TxnRequest{Compare: []*pb.Compare{{Key: key}}, Success: []*pb.RequestOp{put}, Failure: []*pb.RequestOp{get}}},
	} {
		h := newAheadHost()
		h.do(Write{Txn: putTxn("k", "v")})
		h.evict()
		h.reads = 0
		res, job := h.send(w)
		job.Read()
		job.Finish()
		ahead := h.reads
		if h.settle(); ahead != 1 || h.reads != 1 || res.resp == nil && !errors.Is(res.err, regionpb.ErrorOf(regionpb.WritesNothing)) {
			t.Errorf("%s: %d reads ahead, %d in all, result %v", name, ahead, h.reads, res)
		}
	}
}

func TestCachedKeyIsNotReadAhead(t *testing.T) {
	h := newAheadHost()
	h.do(Write{Txn: putTxn("k", "v")})
	if _, job := h.send(Write{Txn: putTxn("k", "w")}); job != nil {
		t.Error("the put waits for a read")
	}
}

// TestStaleReadAheadIsIgnored: a put reads version 1 ahead, and is evaluated after version 2 was applied.
func TestStaleReadAheadIsIgnored(t *testing.T) {
	second := Write{Txn: putTxn("k", "2")}
	for name, overtake := range map[string]func(h *aheadHost, read func()){
		"apply":              func(h *aheadHost, read func()) { read(); h.do(second) },
		"apply and eviction": func(h *aheadHost, read func()) { read(); h.do(second); h.evict() },
		"a later reservation": func(h *aheadHost, read func()) {
			read()
			h.do(second)
			h.evict()
			h.send(second)
		},
		"a new term": func(h *aheadHost, read func()) {
			read()
			h.follow(7, 2)
			h.lead(8)
			h.settle()
			h.do(second)
		},
		"a read during the apply": func(h *aheadHost, read func()) {
			h.beforeCommit = func() { h.evict(); read() }
			h.do(second)
		},
	} {
		for _, prevKV := range []bool{false, true} {
			h := newAheadHost()
			h.do(Write{Txn: putTxn("k", "1")})
			h.evict()
			var res *writeResult
			var job *ReadAhead
			overtake(h, func() {
				res, job = h.send(Write{Txn: txnOf(putOp(&pb.PutRequest{Key: []byte("k"), PrevKv: prevKV}))})
				job.Read()
			})
			job.Finish()
			h.settle()
			must(res.err)
			v, _, err := h.store.Get([]byte("k"), mvcc.Latest)
			must(err)
			if prev := res.resp.Responses[0].GetResponsePut().PrevKv; v.Version != 3 || prevKV && string(prev.GetValue()) != "2" {
				t.Errorf("%s: the put wrote version %d, after %v", name, v.Version, prev)
			}
		}
	}
}

func TestLockWaitsForItsReadsAndCanBeReleased(t *testing.T) {
	for _, release := range []bool{false, true} {
		h := newAheadHost()
		var grant regionpb.LockGrant
		var refusal error
		h.r.Lock(&Lock{Attempt: 1, Heads: true, Now: true, Spans: []regionpb.LockSpan{{Span: mvcc.Key([]byte("k"))}},
			Reply: func(g regionpb.LockGrant, err error) { grant, refusal = g, err }})
		if release {
			h.r.Release(1)
		}
		if h.work(); grant.Heads != nil || h.reads != 0 {
			t.Fatalf("granted %v after %d reads by the owner", grant, h.reads)
		}
		h.jobs[0].Read()
		wakes := h.wakes
		h.jobs[0].Finish()
		woken := h.wakes > wakes
		h.work()
		if held := h.r.Stats().Locks == 1; !woken || held == release || (refusal != nil) != release || (grant.Heads == nil) != release || h.reads != 1 {
			t.Errorf("release %v: woken %v, held %v, grant %v, %v, %d reads", release, woken, held, grant, refusal, h.reads)
		}
	}
}

func TestWriteIsRefusedAfterItsReads(t *testing.T) {
	for want, end := range map[regionpb.Code]func(*aheadHost){
		regionpb.NotLeader: func(h *aheadHost) { h.follow(7, 2) },
		regionpb.Stopped:   func(h *aheadHost) { h.r.Stop() },
	} {
		h := newAheadHost()
		h.do(Write{Txn: putTxn("k", "v")})
		res, job := h.send(Write{Txn: txnOf(putOp(&pb.PutRequest{Key: []byte("k"), PrevKv: true}))})
		job.Read()
		if queued := h.r.Stats().Queued; queued != 1 {
			t.Errorf("%d writes count against the queue's limit", queued)
		}
		end(h)
		if job.Finish(); want == regionpb.NotLeader {
			h.work()
		}
		if !errors.Is(res.err, regionpb.ErrorOf(want)) || h.r.mailbox.mu.queueCount != 0 || h.r.mailbox.mu.queueBytes != 0 {
			t.Errorf("%v, want %v; %d writes of %d bytes are queued", res.err, want, h.r.mailbox.mu.queueCount, h.r.mailbox.mu.queueBytes)
		}
	}
}
