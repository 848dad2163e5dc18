package stopcheck

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

const pdID = 1000

// world is a survey of the members m1 to m7. m3 to m7 vote in the placement group, which m7 leads. Region 1 is on
// m1, m2 and m3, and region 2 on m4, m5 and m6. The first of each leads.
type world struct{ *doctorpb.Survey }

func newWorld() world {
	w := world{&doctorpb.Survey{PdVoters: 5, RegionVoters: 3}}
	for id := uint64(1); id <= 7; id++ {
		report := &doctorpb.NodeReport{Serving: true, Reachable: []uint64{1, 2, 3, 4, 5, 6, 7}, DownSince: map[uint64]int64{}}
		w.Members = append(w.Members, &doctorpb.Member{Id: id, Name: fmt.Sprint("m", id), State: "voter", Report: report})
	}
	w.Pd, w.Regions = w.group(pdID, 7, 3, 4, 5, 6), []*doctorpb.Group{w.group(1, 1, 2, 3), w.group(2, 4, 5, 6)}
	w.report(7).Scheduler = &adminpb.SchedulerStatusResponse{}
	return w
}

func (w world) group(id uint64, stores ...uint64) *doctorpb.Group {
	g := &doctorpb.Group{Id: id}
	for _, store := range stores {
		w.add(g, store, adminpb.Peer_VOTER)
	}
	w.replica(id, stores[0]).Leading = true
	return g
}

func at(index uint64) *doctorpb.Positions {
	return &doctorpb.Positions{Committed: index, Ordered: index, Applied: index}
}

func (w world) add(g *doctorpb.Group, store uint64, role adminpb.Peer_Role) {
	g.Peers = append(g.Peers, &adminpb.Peer{Store: store, Role: role})
	w.report(store).Replicas = append(w.report(store).Replicas, &doctorpb.Replica{Group: g.Id, Term: 2, Before: at(100), Positions: at(200)})
}

func (w world) report(store uint64) *doctorpb.NodeReport { return w.Members[store-1].Report }

func (w world) replica(group, store uint64) *doctorpb.Replica {
	replicas := w.report(store).Replicas
	return replicas[slices.IndexFunc(replicas, func(r *doctorpb.Replica) bool { return r.Group == group })]
}

// silence stops members so recently that their peers have not noticed.
func (w world) silence(stores ...uint64) {
	for _, store := range stores {
		w.Members[store-1].Report = nil
	}
}

func (w world) kill(stores ...uint64) {
	w.silence(stores...)
	for _, m := range w.Members {
		for _, store := range stores {
			if m.Report != nil {
				w.unlink(m.Id, store)
				m.Report.DownSince[store] = 1
			}
		}
	}
}

func (w world) unlink(from, to uint64) {
	w.report(from).Reachable = slices.DeleteFunc(w.report(from).Reachable, func(id uint64) bool { return id == to })
}

// move starts a move of region 1, whose target has no replica yet.
func (w world) move(from, to uint64) {
	w.report(7).Scheduler.Operators = []*adminpb.Operator{{Kind: "move", Region: 1, FromStore: from, ToStore: to}}
}

func (w world) learner(store uint64) {
	w.add(w.Regions[0], store, adminpb.Peer_LEARNER)
	w.replica(1, store).Positions = at(0)
}

func outcome(v Verdict) string {
	words := []string{}
	if v.Unknown != "" {
		return "unknown"
	}
	for _, g := range v.Groups {
		words = append(words, strings.Replace(fmt.Sprint("r", g.ID), fmt.Sprint("r", pdID), "pd", 1))
	}
	if v.Hopeless {
		words = append(words, "hopeless")
	}
	if v.OK {
		words = append(words, "ok")
	}
	return strings.Join(words, " ")
}

func TestCheck(t *testing.T) {
	fault := func(kind doctorpb.ReplicaFault_Kind) func(world) {
		return func(w world) { w.report(2).Faults = []*doctorpb.ReplicaFault{{Group: 1, Kind: kind}} }
	}
	for _, tc := range []struct {
		name   string
		change func(world)
		stop   []uint64
		want   string
	}{
		{"one of a healthy cluster", func(world) {}, []uint64{1}, "ok"},
		{"one of each region", func(world) {}, []uint64{3, 4}, "ok"},
		{"two of a region", func(world) {}, []uint64{1, 2}, "r1 hopeless"},
		{"three of the placement group", func(world) {}, []uint64{3, 4, 7}, "pd hopeless"},
		{"a voter has just stopped", func(w world) { w.silence(2) }, []uint64{1}, "r1"},
		{"a voter is down", func(w world) { w.kill(2) }, []uint64{3}, "r1"},
		{"the member that is down", func(w world) { w.kill(2) }, []uint64{2}, "ok"},
		{"a voter of another region is down", func(w world) { w.kill(2) }, []uint64{4}, "ok"},
		{"another region has no quorum", func(w world) { w.kill(1, 2) }, []uint64{4}, "ok"},
		{"a dead member of a region without a quorum", func(w world) { w.kill(1, 2) }, []uint64{2}, "ok"},
		{"a silent member of a region without a quorum", func(w world) { w.silence(1, 2) }, []uint64{2}, "r1"},
		{"the survivor of a region without a quorum", func(w world) { w.kill(1, 2) }, []uint64{3}, "r1"},

		{"a voter trails by less than the observation", func(w world) { w.replica(1, 2).Positions = at(100) }, []uint64{1}, "ok"},
		{"a voter lacks entries", func(w world) { w.replica(1, 2).Positions = at(99) }, []uint64{1}, "r1"},
		{"the voter that lacks entries", func(w world) { w.replica(1, 2).Positions = at(99) }, []uint64{2}, "ok"},
		{"a voter has not applied its entries", func(w world) { w.replica(1, 2).Positions.Applied = 99 }, []uint64{1}, "r1"},
		{"a voter is in an old term", func(w world) { w.replica(1, 2).Term = 1 }, []uint64{1}, "r1"},
		{"a voter knows no leader", func(w world) { w.replica(1, 2).Leaderless = true }, []uint64{1}, "r1"},
		{"a voter has no replica", func(w world) { w.report(2).Replicas = nil }, []uint64{1}, "r1"},
		{"a voter receives a snapshot", fault(doctorpb.ReplicaFault_CATCHING_UP), []uint64{1}, "r1"},
		{"a voter is rebuilt", fault(doctorpb.ReplicaFault_REBUILDING), []uint64{1}, "r1"},
		{"a voter is stalled", fault(doctorpb.ReplicaFault_STALLED), []uint64{1}, "r1"},
		{"a voter's disk is stalled", func(w world) { w.report(2).Disk = &doctorpb.Disk{Stalled: true} }, []uint64{1}, "r1"},
		{"a voter is starting", func(w world) { w.report(2).Serving = false }, []uint64{1}, "r1"},
		{"a region has no leader", func(w world) { w.replica(1, 1).Leading = false }, []uint64{1}, "r1"},

		{"the voter that remains in a move", func(w world) { w.move(3, 4); w.learner(4) }, []uint64{1}, "ok"},
		{"both ends of a move", func(w world) { w.move(3, 4); w.learner(4) }, []uint64{3, 4}, "ok"},
		{"a voter and a move's source", func(w world) { w.move(3, 4); w.learner(4) }, []uint64{1, 3}, "r1"},
		{"a voter and a move's target", func(w world) { w.move(3, 4); w.learner(4) }, []uint64{1, 4}, "r1"},
		{"a voter and a target without a replica", func(w world) { w.move(3, 4) }, []uint64{1, 4}, "r1"},
		{"a voter, while a target has just stopped", func(w world) { w.move(3, 4); w.learner(4); w.silence(4) }, []uint64{1}, "r1"},
		{"a voter, while a target is down", func(w world) { w.move(3, 4); w.learner(4); w.kill(4) }, []uint64{1}, "ok"},
		{"the target of a repair", func(w world) { w.move(2, 4); w.learner(4); w.kill(2) }, []uint64{4}, "ok"},
		{"the target of a move beside a dead voter", func(w world) { w.move(3, 4); w.learner(4); w.kill(2) }, []uint64{4}, "r1"},
		{"a voter and a learner for an unknown source", func(w world) { w.learner(4) }, []uint64{3, 4}, "r1"},
		{"a draining voter and its successor", func(w world) { w.learner(4); w.Members[2].State = "draining" }, []uint64{3, 4}, "ok"},
		{"a voter and a learner member", func(w world) { w.learner(7); w.Members[6].State = "learner" }, []uint64{1, 7}, "ok"},
		{"the old half of a joint configuration", func(w world) {
			w.Regions[0].Peers[2].Role = adminpb.Peer_DEMOTING
			w.add(w.Regions[0], 4, adminpb.Peer_INCOMING)
		}, []uint64{1, 3}, "r1"},
		{"the new half of a joint configuration", func(w world) {
			w.Regions[0].Peers[2].Role = adminpb.Peer_DEMOTING
			w.add(w.Regions[0], 4, adminpb.Peer_INCOMING)
		}, []uint64{1, 4}, "r1"},
		{"a voter, while the region shrinks to two", func(w world) { w.RegionVoters, w.Members[2].State = 2, "leaving" }, []uint64{1}, "r1"},
		{"one of two voters", func(w world) {
			w.RegionVoters, w.Regions[0].Peers, w.report(3).Replicas = 2, w.Regions[0].Peers[:2], w.report(3).Replicas[:1]
		}, []uint64{1}, "r1 hopeless"},
		{"one of two voters, while a third is due", func(w world) {
			w.Regions[0].Peers, w.report(3).Replicas = w.Regions[0].Peers[:2], w.report(3).Replicas[:1]
		}, []uint64{1}, "r1"},

		{"two voters talk through a relay that stays", func(w world) { w.unlink(2, 3) }, []uint64{1}, "ok"},
		{"two voters talk through the member to stop", func(w world) { w.report(2).Reachable = []uint64{1, 2} }, []uint64{1}, "r1"},

		{"the endpoint is in a minority", func(w world) { w.kill(3, 4, 5) }, []uint64{3}, "unknown"},
		{"the placement group has no leader", func(w world) { w.replica(pdID, 7).Leading = false }, []uint64{1}, "unknown"},
		{"the endpoint has missed a split", func(w world) { w.group(3, 1, 2, 3) }, []uint64{1}, "unknown"},
		{"the endpoint has missed a move", func(w world) { w.add(&doctorpb.Group{Id: 1}, 4, adminpb.Peer_VOTER) }, []uint64{1, 4}, "unknown"},
		{"a removed replica lingers", func(w world) {
			w.add(&doctorpb.Group{Id: 1}, 4, adminpb.Peer_VOTER)
			w.replica(1, 4).Positions = at(50)
		}, []uint64{1, 4}, "ok"},
		{"no regions are known", func(w world) { w.Regions = nil }, []uint64{1}, "unknown"},
	} {
		w := newWorld()
		tc.change(w)
		if v := Check(w.Survey, tc.stop); outcome(v) != tc.want {
			t.Errorf("%s: got %q, want %q:\n%s", tc.name, outcome(v), tc.want, v.Text())
		}
	}
}

func TestText(t *testing.T) {
	w := newWorld()
	w.Members[1].Name = "m2\x1b[2J"
	w.move(2, 4)
	w.kill(2)
	v := Check(w.Survey, []uint64{1})
	want := `not ok to stop m1: 1 group would have no quorum
  region 1 ["", end): too few voters would remain: m1 to be stopped, m2\x1b[2J not responding, m3 ready, m4 (incoming) ready
not responding: m2\x1b[2J
`
	if v.Text() != want {
		t.Errorf("got\n%swant\n%s", v.Text(), want)
	}
}

func TestResolve(t *testing.T) {
	w := newWorld()
	w.Members[2].Name, w.Members[3].Name = "2", ""
	if ids, err := Resolve(w.Survey, []string{"m1", "4"}); err != nil || !slices.Equal(ids, []uint64{1, 4}) {
		t.Errorf("got %v, %v", ids, err)
	}
	for name, want := range map[string]string{"2": "several stores", "": "no store", "m9": "no store"} {
		if _, err := Resolve(w.Survey, []string{"m1", name}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}

func TestWarnsOfAMemberThatWouldNotStart(t *testing.T) {
	w := newWorld()
	w.report(1).UnusableTlsFiles = []*doctorpb.UnusableFile{{Error: "no key"}}
	for stop, want := range map[uint64]string{1: "ok to stop m1\nwarning: m1 would not start again: no key\n", 2: "ok to stop m2\n"} {
		if v := Check(w.Survey, []uint64{stop}); v.Text() != want {
			t.Errorf("got %q, want %q", v.Text(), want)
		}
	}
}
