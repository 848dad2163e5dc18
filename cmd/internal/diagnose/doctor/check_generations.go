package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"braid/cmd/internal/diagnose/doctor/doctorpb"
)

// generations reports nodes that hold another history of the cluster (N9).
func (c *Cluster) generations() []Finding {
	rivals := slices.Clone(c.Rivals)
	for _, m := range c.reporters {
		rivals = append(rivals, m.Report.Rivals...)
	}
	if len(rivals) == 0 {
		return nil
	}
	slices.SortFunc(rivals, func(a, b *doctorpb.Rival) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.AgeSeconds, b.AgeSeconds))
	})
	rivals = slices.CompactFunc(rivals, func(a, b *doctorpb.Rival) bool { return a.Node == b.Node })
	f := Finding{
		Code: "two-generations", Severity: Critical, Area: Raft,
		Summary: "nodes of another generation of this cluster were found: clients may read and write two histories",
		Next: []Step{
			{"Compare the generations at each node's client URL, and decide which to keep.", "etcdctl endpoint status -w table"},
			{"Stop the nodes of the other. Keep their data directories, which may hold the only copy of some writes.", "systemctl disable --now braid"},
		},
	}
	if c.Generation != "" {
		f.Evidence = append(f.Evidence, "this generation is "+Printable(c.Generation))
	}
	for _, r := range rivals {
		line := fmt.Sprintf("%s, seen %.0f s ago, belongs to %s", r.Node, r.AgeSeconds, r.Generation)
		if r.Superseded {
			line += ", from which this generation was recovered"
		}
		f.Evidence = append(f.Evidence, Printable(line))
	}
	return []Finding{f}
}

// splitGenerations returns the surveys of the first known generation, and the reporting nodes of all others.
func splitGenerations(surveys []*doctorpb.Survey) (same []*doctorpb.Survey, rivals []*doctorpb.Rival) {
	generation := ""
	for _, s := range surveys {
		generation = cmp.Or(generation, s.Generation)
		rivals = append(rivals, s.Rivals...)
		if s.Generation == generation || s.Generation == "" {
			same = append(same, s)
			continue
		}
		for _, m := range s.Members {
			if m.Report != nil {
				rivals = append(rivals, &doctorpb.Rival{Node: name(m), Generation: s.Generation})
			}
		}
	}
	return same, rivals
}
