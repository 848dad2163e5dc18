package placement

import (
	"testing"

	"braid/pd/pdpb"
)

func TestMergeIsAbandoned(t *testing.T) {
	start := pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: 2, Right: 3}}
	for name, obstruct := range map[string]func(*model){
		"no progress": func(m *model) { m.now += mergeStall },
		"store down":  func(m *model) { m.down[4] = true },
	} {
		m := newModel(t, 4, 3, 2) // on stores 1 to 3, and 2 to 4
		m.dir.Regions[0].Span.End, m.dir.Regions[1].Span.Start = []byte("m"), []byte("m")
		m.down[1] = true
		m.expect(start, pdpb.RefusedCannotMerge)
		m.down[1], m.slow[1] = false, true
		m.expect(start, nil)
		m.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: 2, From: 1, To: 4}}, pdpb.RefusedMerging)
		if m.run(20); !m.dir.Regions[1].HasRole(1, pdpb.Learner) {
			t.Fatalf("%s: the right region is not moving:\n%v", name, &m.dir)
		}
		obstruct(m)
		if m.run(20); len(m.dir.Cluster.Merges)+len(m.dir.Cluster.Moves) > 0 || !m.dir.Regions[1].OnlyVoters() {
			t.Errorf("%s: left behind:\n%v", name, &m.dir)
		}
	}
}

func TestMergeWaitsForItsComparison(t *testing.T) {
	m := newModel(t, 4, 3, 2)
	m.dir.Regions[0].Span.End, m.dir.Regions[1].Span.Start = []byte("m"), []byte("m")
	m.expect(pdpb.Command{Kind: pdpb.StartMerge, Merge: pdpb.Merge{Left: 2, Right: 3}}, nil)
	m.comparing = true
	for m.now < 3*mergeStall {
		m.run(20)
	}
	if len(m.dir.Cluster.Merges) != 1 {
		t.Fatalf("the merge was abandoned:\n%v", &m.dir)
	}
	// Replicas that differ are compared again and again. The times in between add up.
	m.diverged = true
	for end := m.now + 3*mergeStall; m.now < end; m.comparing = !m.comparing {
		m.run(int(mergeStall / 2 / stepRetry))
	}
	if len(m.dir.Cluster.Merges) != 0 {
		t.Errorf("the merge goes on:\n%v", &m.dir)
	}
}
