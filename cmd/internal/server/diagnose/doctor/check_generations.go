package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// rivals lists each node of another generation once, with its latest contact.
func (c *Cluster) rivals() (nodes []*doctorpb.Rival) {
	contacts := slices.Clone(c.Rivals)
	for _, m := range c.reporters {
		contacts = append(contacts, m.Report.Rivals...)
	}
	slices.SortStableFunc(contacts, func(a, b *doctorpb.Rival) int { return cmp.Compare(a.AgeSeconds, b.AgeSeconds) })
	for _, r := range contacts {
		known := rivalAt(nodes, strings.Split(r.Node, ","))
		if known == nil {
			nodes = append(nodes, proto.CloneOf(r))
		} else if r.Superseded && r.Generation == known.Generation {
			known.Superseded = true // an endpoint's survey does not tell
		}
	}
	slices.SortFunc(nodes, func(a, b *doctorpb.Rival) int { return cmp.Compare(a.Node, b.Node) })
	return nodes
}

// rivalAt returns the rival that has one of the peer URLs, or nil.
func rivalAt(rivals []*doctorpb.Rival, urls []string) *doctorpb.Rival {
	for _, r := range rivals {
		for url := range strings.SplitSeq(r.Node, ",") {
			if slices.Contains(urls, url) {
				return r
			}
		}
	}
	return nil
}

// generations reports nodes that hold another history of the cluster (N9).
func (c *Cluster) generations() []Finding {
	rivals := c.rivals()
	if len(rivals) == 0 {
		return nil
	}
	f := Finding{
		Code: "two-generations", Severity: Critical, Area: Raft,
		Summary: "nodes of another generation of this cluster were found: clients may read and write two histories",
		Next: []Step{
			{"Compare each generation's keys and their revisions, and decide which to keep. See docs/operations/lost-quorum.md#two-generations.",
				"etcdctl get '' --prefix --keys-only -w fields --endpoints CLIENT_URL"},
			{"On the machines of the other generation, and only there, stop the nodes. Move their data directories aside and keep them: they may hold the only copy of some writes.", "systemctl disable --now braid"},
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

// splitGenerations returns the surveys of the first known generation, and the reporting nodes of all others. A survey
// that names none is no evidence of a second.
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
				rivals = append(rivals, &doctorpb.Rival{Node: cmp.Or(strings.Join(m.PeerUrls, ","), name(m)), Generation: s.Generation})
			}
		}
	}
	return same, rivals
}
