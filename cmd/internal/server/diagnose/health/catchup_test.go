package health

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// laggard is store 1 of three, with a voter of region 7.
type laggard struct {
	peercall.Network
	newest, applied  pdpb.Cut
	region           pdpb.Descriptor
	alone            bool
	down             raftid.StoreID
	learner, copying bool
}

func (l *laggard) Alive(s raftid.StoreID) bool { return s == 1 || !l.alone && s != l.down }

func (*laggard) HandleCall(transport.Method, func(context.Context, raftid.StoreID, []byte, func([]byte, error))) {
}

// Call delivers the monitor's notices to peers that ignore them.
func (*laggard) Call(context.Context, raftid.StoreID, transport.Method, []byte) ([]byte, error) {
	return nil, nil
}

func (l *laggard) monitor() *Monitor {
	table, d := &pdpb.Cluster{Level: pdpb.LevelMax}, pdpb.Descriptor{ID: 7}
	for s := range raftid.StoreID(3) {
		table.Members = append(table.Members, pdpb.Member{Store: pdpb.Store{ID: s + 1}})
		d.Peers = append(d.Peers, pdpb.Peer{Store: s + 1})
	}
	l.region = d
	return New(Config{
		Peers:  &peercall.Endpoint{Self: 1, Network: l, Table: func() *pdpb.Cluster { return table }},
		Limits: DefaultLimits(time.Second), Registry: prometheus.NewRegistry(), Logger: zap.NewNop(),
		Local: l,
	})
}

func (l *laggard) Regions() []pdpb.Descriptor                  { return []pdpb.Descriptor{l.region} }
func (l *laggard) IsLearner() bool                             { return l.learner }
func (l *laggard) HasCopies(cut pdpb.Cut) bool                 { return l.applied >= cut }
func (*laggard) LeaderIndex() uint64                           { return 1000 }
func (*laggard) Alarmed() bool                                 { return false }
func (l *laggard) ReadPoint(context.Context) (pdpb.Cut, error) { return l.newest, nil }

func (l *laggard) Samples(yield func(Sample) bool) {
	if l.copying {
		yield(Sample{Region: 7, HasLeader: true, Unopened: true, ReceivingSnapshot: true})
	}
}

func (l *laggard) Lagging(cut pdpb.Cut) []raftid.GroupID {
	if l.applied < cut && !l.learner {
		return []raftid.GroupID{l.region.ID}
	}
	return nil
}

func TestCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &laggard{}
		m := l.monitor()
		for _, step := range []struct {
			what            string
			after           time.Duration
			newest, applied pdpb.Cut
			ready           bool
		}{
			{"behind at the start", 0, 100, 10, false},
			{"at a target that is a minute old", time.Minute, 900, 100, false},
			{"at a recent target, by a snapshot", time.Second, 910, 900, false},
			{"at the next one too", time.Second, 920, 910, true},
			{"behind again", time.Minute, 2000, 910, true},
		} {
			time.Sleep(step.after)
			l.newest, l.applied = step.newest, step.applied
			if err := m.CheckCaughtUp(t.Context()); (err == nil) != step.ready {
				t.Errorf("%s: %v", step.what, err)
			}
		}
	})
}

func TestCatchUpSkipsRegionWithoutQuorum(t *testing.T) {
	for _, alone := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := (&laggard{newest: 100, alone: alone}).monitor()
			go m.Run(t.Context())
			if m.CheckCaughtUp(t.Context()) == nil {
				t.Error("ready before the peers had time to connect")
			}
			time.Sleep(time.Minute)
			if err := m.CheckCaughtUp(t.Context()); (err == nil) != alone {
				t.Errorf("peers down: %v; got %v", alone, err)
			}
		})
	}
}

// Store 2 leads, and has committed nothing in its term because store 3 is down and this one needs a copy.
func TestCatchUpWaitsForTheCopyThatAQuorumNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &laggard{newest: 100, copying: true, down: 3}
		m := l.monitor()
		go m.Run(t.Context())
		time.Sleep(time.Minute)
		if problems := m.Report().Problems; len(problems) == 0 || problems[0].Kind != NoLeader {
			t.Fatalf("the problems are %v; want a leader that commits nothing", problems)
		}
		if m.CheckCaughtUp(t.Context()) == nil {
			t.Error("ready before the copy has arrived")
		}
	})
}

func TestIndexIsHeldUntilTheRegionsHaveCaughtUp(t *testing.T) {
	for _, learner := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := &laggard{newest: 100, learner: learner}
			m := l.monitor()
			m.HoldIndex(400)
			// The monitor runs only between the changes of l.
			after := func(d time.Duration) uint64 {
				ctx, cancel := context.WithTimeout(t.Context(), d)
				defer cancel()
				m.Run(ctx)
				return m.ShownIndex(5000)
			}
			if got := after(time.Minute); got != 400 {
				t.Errorf("learner %v: while nothing arrives, the index is %d", learner, got)
			}
			l.copying = true
			first := after(10 * time.Second)
			if second := after(time.Hour); first <= 400 || second <= first || second >= 1000 {
				t.Errorf("learner %v: during a copy, the index is %d and then %d", learner, first, second)
			}
			l.copying, l.applied = false, 100
			if got := after(time.Second); got != 5000 {
				t.Errorf("learner %v: after the copy, the index is %d", learner, got)
			}
		})
	}
}
