package sim

import "braid/pd/pdpb"

// resizing is a cluster whose replica setting changes among moves, merges, repairs and member changes (N7).
func resizing() aim {
	return scheduled(func(a *aim) {
		a.resize, a.stores, a.replicas, a.regions, a.length = true, []int{5, 6, 7, 7}, []int{3, 5}, 4, 2
		a.members, a.moves, a.low, a.peaks, a.splits, a.merges = 6, 70, 5, []int{6, 7}, 30, 40
	})
}

// stepResize sets numbers of replicas that may well be impossible. It does not wait for the last change to finish.
func (w *World) stepResize() {
	if !w.aim.resize || w.calm || !w.raised() || !w.chance(300) {
		return
	}
	if via := w.anyStore(); via.up {
		via.request(pdpb.Command{Kind: pdpb.SetReplicas, Replicas: pick(w, []int{3, 3, 4, 5, 5, 7})})
	}
}

// replicasSet is told each change of the setting once, after the table has it.
func (c *checker) replicasSet(before *pdpb.Cluster, r int) {
	w := c.w
	w.stats.Resizes++
	able := 0
	for _, m := range before.Members {
		if m.State != pdpb.MemberLearner && m.Started && !m.Leaving && !m.Draining {
			able++
		}
	}
	if r%2 == 0 || r > before.Replicas && r > able {
		w.fail("N7: the setting changes from %d to %d replicas, and %d members can hold one", before.Replicas, r, able)
	}
	w.replicas = r
}
