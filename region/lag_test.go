package region

import (
	"errors"
	"testing"

	"braid/raftstore"
	"braid/raftstore/reconfig"
	"braid/region/regionpb"
)

// stuckQuorum is a leader whose followers apply nothing.
type stuckQuorum struct{ raftstore.PeerHandle }

func (stuckQuorum) Term() uint64                                               { return 1 }
func (stuckQuorum) Leading() (uint64, bool)                                    { return 0, true }
func (stuckQuorum) LastIndex() uint64                                          { return 0 }
func (stuckQuorum) PollPeers() raftstore.Poll                                  { return raftstore.Poll{} }
func (stuckQuorum) PollResult(raftstore.Poll) ([]raftstore.PeerProgress, bool) { return nil, true }

// The new region would have no leader until the quorum has caught up (Z4).
func TestSplitWaitsForALaggingQuorum(t *testing.T) {
	l := newLone(t, func(*Config) {})
	tick := func() {
		l.r.Tick()
		l.work()
		l.r.pacer.Work(stuckQuorum{}, reconfig.State{Descriptor: &l.r.pos.Descriptor, Applied: 10 * uint64(l.r.clock)}, l.r.clock)
	}
	for range 30 {
		tick()
	}
	var results []error
	last := l.log.LastIndex()
	l.r.Split(&Split{Key: []byte("c"), Child: 99, Reply: func(err error) { results = append(results, err) }})
	for range l.r.lim.LockWaitTicksMax {
		if tick(); len(results) > 0 || l.log.LastIndex() != last {
			t.Fatalf("the split did not wait: results %v, and %d new entries", results, l.log.LastIndex()-last)
		}
	}
	if tick(); len(results) != 1 || !errors.Is(results[0], regionpb.ErrorOf(regionpb.TooManyRequests)) {
		t.Errorf("got %v, want one refusal", results)
	}
}
