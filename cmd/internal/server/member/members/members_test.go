package members

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/cmd/internal/server/admin"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// fakePD has a fixed directory and leader.
type fakePD struct {
	Oracle
	dir    *order.Directory
	leader raftid.StoreID
}

func (p *fakePD) Directory() *order.Directory      { return p.dir }
func (p *fakePD) Leader() (raftid.StoreID, uint64) { return p.leader, 1 }

// ledGroup records the changes that it is asked for.
type ledGroup struct {
	report  pdpb.GroupReport
	changes []pdpb.PeerChange
}

func (g *ledGroup) ReportPeers(done func(pdpb.GroupReport, bool)) { done(g.report, true) }

func (g *ledGroup) ChangePeers(c pdpb.PeerChange, done func(error)) {
	g.changes = append(g.changes, c)
	done(nil)
}

// cluster has three stores. Store i leads region 10+i, which has its other replica on store 3, or 2.
type cluster struct {
	*peercalltest.Cluster
	pd       *fakePD
	services map[raftid.StoreID]*Service
	groups   map[raftid.StoreID]*ledGroup
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{peercalltest.New(t, 3), &fakePD{dir: &order.Directory{}, leader: 2}, map[raftid.StoreID]*Service{}, map[raftid.StoreID]*ledGroup{}}
	for id, peers := range c.Endpoints {
		g := &ledGroup{report: pdpb.GroupReport{Group: raftid.GroupID(10 + id), Leader: id}}
		c.pd.dir.Regions = append(c.pd.dir.Regions, pdpb.Descriptor{ID: g.report.Group, Peers: []pdpb.Peer{{Store: id}, {Store: 3 - id/3}}})
		c.groups[id], c.services[id] = g, New(Config{
			Peers: peers, Oracle: c.pd, Store: struct{ Store }{}, Logger: zap.NewNop(),
			LedGroup: func(group raftid.GroupID) Group {
				if group == g.report.Group {
					return g
				}
				return nil
			},
		})
	}
	return c
}

func TestRemoteLeaders(t *testing.T) {
	c := newCluster(t)
	expect := func(want map[raftid.GroupID]raftid.StoreID) {
		t.Helper()
		if got := c.services[1].RemoteLeaders(t.Context(), c.pd.dir.Regions); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	expect(map[raftid.GroupID]raftid.StoreID{12: 2, 13: 3})
	c.Down[3] = true
	expect(map[raftid.GroupID]raftid.StoreID{12: 2})
}

func TestOnlyTheLeaderChangesPeers(t *testing.T) {
	c := newCluster(t)
	r, change := &runner{Service: c.services[1]}, pdpb.PeerChange{Group: 12, Epoch: 5, Kind: pdpb.AddLearner, Add: 1}
	if err := r.execute(t.Context(), placement.Step{Leader: 3, Change: change}); !errors.Is(err, errNotLeader) {
		t.Errorf("at a follower: %v", err)
	}
	if err := r.execute(t.Context(), placement.Step{Leader: 2, Change: change}); err != nil {
		t.Errorf("at the leader: %v", err)
	}
	if got := c.groups[2].changes; len(got) != 1 || got[0] != change || len(c.groups[3].changes) > 0 {
		t.Errorf("the leader got %v, the follower %v", got, c.groups[3].changes)
	}
}

func TestSchedulerRequestsSayWhyTheyFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		expect := func(kind error, want string) {
			t.Helper()
			if _, err := c.services[1].SchedulerStatus(context.Background()); !errors.Is(err, kind) || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("got %v, want %q and %v", err, want, kind)
			}
		}
		expect(admin.ErrUnavailable, "the scheduler has not started")
		c.pd.leader = 0
		expect(admin.ErrUnavailable, "the placement group has no leader")
		c.pd.dir.Mode = pdpb.SingleGroup
		expect(admin.ErrRefused, "a single-group cluster has no scheduler")
	})
}

// A removal moves the leadership of the placement group, and the new leader takes a moment to start its scheduler.
func TestWaitsBlameNoSchedulerDuringALeaderChange(t *testing.T) {
	c := newCluster(t)
	for _, leader := range []raftid.StoreID{0, 2} {
		c.pd.leader = leader
		waits := []placement.Wait{{Reason: placement.WaitCopying}}
		noteRefusedCopies(waits, c.services[1].askSchedulerOnce(t.Context()))
		if got, want := waits[0].Reason, "copying data, unless it lacks disk space, which is not known at the moment"; got != want {
			t.Errorf("with leader %d: got %q, want %q", leader, got, want)
		}
	}
}
