package pd

import (
	"testing"

	"go.etcd.io/raft/v3"

	"braid/raftstore"
)

// confirming is an earlyLeader that records its last request for a read index.
type confirming struct {
	*earlyLeader
	context []byte
}

func (l *confirming) ReadIndex(context []byte) { l.context = context }

func TestDirectoryCutPassesUndecidedCut(t *testing.T) {
	l := &confirming{earlyLeader: newEarlyLeader(t)}
	l.offer(2, 1)
	l.elect()
	work := func(when string, want bool) {
		t.Helper()
		l.r.Tick()
		l.r.Work(l)
		if cut, ok := l.r.DirectoryCut(); ok != want || ok && cut != l.r.Status().Mark.Cut {
			t.Fatalf("%s: got cut %d, %v at %+v", when, cut, ok, l.r.Status())
		}
	}
	confirm := func(context []byte, index uint64) {
		l.r.Update(l, raftstore.Update{ReadStates: []raft.ReadState{{Index: index, RequestCtx: context}}})
	}
	if work("at first", false); l.context != nil {
		t.Error("the quorum was asked before anybody wanted the cut")
	}
	work("without a quorum", false)
	confirm([]byte("of an older run"), l.committed)
	work("after another request's response", false)
	confirm(l.context, l.committed+1)
	work("behind the leader's commit index", false)
	l.elect()
	if work("at the leader's commit index", true); !l.r.Status().Undecided {
		t.Error("the early cut was decided")
	}
}
