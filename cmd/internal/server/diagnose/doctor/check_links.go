package doctor

import (
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// cannotDial reports whether both members run, and the first has no working connection of its own to the second.
func (c *Cluster) cannotDial(from, to *doctorpb.Member) bool {
	return from != to && c.up[from.Id] && c.up[to.Id] && !slices.Contains(from.Report.Reachable, to.Id)
}

// moved reports whether a member advertises only other peer URLs than the listed ones.
func moved(m *doctorpb.Member) bool {
	advertised := m.Report.AdvertisedPeerUrls
	return len(advertised) > 0 && !slices.ContainsFunc(advertised, func(url string) bool { return slices.Contains(m.PeerUrls, url) })
}

// linkFailures counts the running peers that cannot dial a member, and those that it cannot dial.
type linkFailures struct{ incoming, outgoing int }

func (c *Cluster) linkFailures() (failures map[uint64]linkFailures, running int) {
	failures = map[uint64]linkFailures{}
	for _, m := range c.reporters {
		var f linkFailures
		for _, peer := range c.reporters {
			if c.cannotDial(peer, m) {
				f.incoming++
			}
			if c.cannotDial(m, peer) {
				f.outgoing++
			}
		}
		failures[m.Id] = f
		if c.up[m.Id] {
			running++
		}
	}
	return failures, running
}

// partitions attributes each direction of a broken link to one end. That is the target if nobody can dial it, as with a
// wrong peer URL, or if it has more such failures than the dialer. Otherwise it is the dialer. A member that has moved
// comes first, because the others also refuse its connections until they admit it (N8).
func (c *Cluster) partitions() []Finding {
	failures, running := c.linkFailures()
	targetAtFault := func(from, to *doctorpb.Member) bool {
		if moved(from) || moved(to) {
			return moved(to)
		}
		incoming := failures[to.Id].incoming
		return incoming == running-1 || incoming > failures[from.Id].outgoing
	}
	return c.perNode(func(m *doctorpb.Member) *Finding {
		var dialers, targets []string
		doubts := cpuDoubt(m)
		for _, peer := range c.reporters {
			incoming := c.cannotDial(peer, m) && targetAtFault(peer, m)
			outgoing := c.cannotDial(m, peer) && !targetAtFault(m, peer)
			if incoming {
				dialers = append(dialers, name(peer))
			}
			if outgoing {
				targets = append(targets, name(peer))
			}
			if incoming || outgoing {
				doubts = append(doubts, cpuDoubt(peer)...)
			}
		}
		if len(dialers)+len(targets) == 0 {
			return nil
		}
		f := partition(m, dialers, targets)
		f.Evidence = append(f.Evidence, doubts...)
		return f
	})
}

// partition describes a member that some peers cannot dial, or that cannot dial some.
func partition(m *doctorpb.Member, dialers, targets []string) *Finding {
	f := &Finding{
		Code: "partition", Severity: Warning, Area: Raft, Summary: fmt.Sprintf("%s cannot reach %s", Count(len(dialers), "running peer"), name(m)),
		Next: []Step{{"Check routes, firewalls, the MTU and certificates for the peer URLs.", "etcdctl member list --consistency=s -w table"}},
	}
	if len(targets) > 0 {
		f.Summary = fmt.Sprintf("%s cannot reach %s", name(m), Count(len(targets), "running peer"))
		f.Evidence = append(f.Evidence, "it has no working direct connection with "+strings.Join(targets, ", "))
	}
	if len(dialers) > 0 {
		f.Evidence = append(f.Evidence, fmt.Sprintf("%s cannot connect to its peer URL %s", strings.Join(dialers, ", "), Printable(strings.Join(m.PeerUrls, ","))))
		advice := "If the node does not listen at its listed peer URL, correct that URL."
		if moved(m) {
			f.Evidence = append(f.Evidence, "it advertises "+Printable(strings.Join(m.Report.AdvertisedPeerUrls, ",")))
			advice += " That needs a quorum; without one, restart the member with the --admit-member that its log gives."
		}
		f.Next = append(f.Next, Step{advice, fmt.Sprintf("etcdctl member update %x --peer-urls PEER_URL", m.Id)})
	}
	return f
}
