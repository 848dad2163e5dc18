package doctor

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin/copying"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/internal/raftid"
)

// lagEntries is how far a voter may be behind where its leader was when the observation began.
const lagEntries = 5000

func readLog(node string) Step {
	return Step{"Read the log on " + node + ".", "journalctl -u braid -n 100"}
}

func (c *Cluster) membership() (findings []Finding) {
	rivals := c.rivals()
	changeable := !slices.ContainsFunc(c.groups, func(g *doctorpb.Group) bool { return !c.HasQuorum(g) })
	for _, m := range c.members {
		f := Finding{Severity: Warning, Area: Raft, Node: name(m), Next: []Step{readLog(name(m))}}
		switch {
		case m.Report == nil && !c.up[m.Id] && rivalAt(rivals, m.PeerUrls) != nil:
			f.Code, f.Summary = "node-down", f.Node+" is missing from this generation"
			f.Evidence = []string{"a node of another generation was seen at its peer URL"}
			f.Next[0].Advice = "Resolve two-generations first. The log on " + f.Node + " shows how it was started."
		case m.Report == nil && !c.up[m.Id] && m.State == "unstarted":
			f.Code, f.Summary = "node-down", f.Node+" has been added, but has not started"
			f.Evidence = []string{"its peer URL is " + Printable(strings.Join(m.PeerUrls, ","))}
			f.Next[0].Advice = "Start a node with that peer URL and --join. If one has been started, read its log, and restart it on its data directory."
			if changeable {
				f.Next = append(f.Next, Step{"Or go on without it.", "braid store remove " + c.memberArgument(m)})
			}
		case m.Report == nil && !c.up[m.Id]:
			replicas := 0
			for _, g := range c.Regions {
				if slices.ContainsFunc(g.Peers, func(p *adminpb.Peer) bool { return p.Store == m.Id }) {
					replicas++
				}
			}
			f.Code, f.Summary = "node-down", f.Node+" is down"
			f.Evidence = []string{"no reporting node hears from it", fmt.Sprintf("its state is %s; it holds %s", m.State, Count(replicas, "region replica"))}
			if since := c.DownSince(m.Id); !since.IsZero() {
				f.Evidence[0] = "no reporting node has heard from it since " + since.Format(time.RFC3339)
			}
			f.Next[0].Advice = "Find out on " + f.Node + " why it is not running, and start it."
			if changeable {
				f.Next = append(f.Next, Step{"Only if it is gone for good, let a new machine take its place.", "braid store replace " + c.memberArgument(m)},
					Step{"Or go on without it.", "braid store remove " + c.memberArgument(m)})
			}
		case m.Error != "":
			f.Code, f.Summary = "no-report", f.Node+" could not be examined"
			f.Evidence = []string{"its peers hear from it; it may be overloaded"}
		case m.Report != nil && !m.Report.Serving:
			f.Code, f.Summary = "node-starting", f.Node+" does not serve clients yet"
			f.Evidence = []string{"it is waiting for a quorum, or for its replicas to catch up"}
		default:
			continue
		}
		if m.Error != "" {
			f.Evidence = append(f.Evidence, Printable(m.Error))
		}
		findings = append(findings, f)
	}
	return findings
}

// partialLearner warns those who keep a learner as a standby copy, as they could with etcd.
func (c *Cluster) partialLearner(m *doctorpb.Member) *Finding {
	if m.State != "learner" {
		return nil
	}
	holds := func(g *doctorpb.Group) bool {
		return slices.ContainsFunc(g.Peers, func(p *adminpb.Peer) bool { return p.Store == m.Id })
	}
	f := &Finding{
		Code: "learner-partial", Severity: Warning, Area: Placement, Summary: "the learner " + name(m) + " is not a full copy of the cluster",
		Next: []Step{{
			"A learner receives every region only while there are at most --region-replicas voters. Otherwise promote it, and rely on backups.",
			fmt.Sprintf("etcdctl member promote %x", m.Id),
		}},
	}
	for _, st := range c.Scheduler().GetStores() {
		if st.Id == m.Id && st.Incoming.GetCopies() > 0 {
			f.Evidence = []string{"it has yet to receive " + copying.Backlog(st.Incoming)}
			f.Next = []Step{{"Wait until the copies are done before you promote it or rely on it. See what they wait for.", "braid store list"}}
			return f
		}
	}
	for _, g := range c.groups {
		if !holds(g) {
			c.addGroup(f, g.Id, "it has no replica")
		}
	}
	if len(f.Evidence) == 0 {
		return nil
	}
	return f
}

func (c *Cluster) quorums() (findings []Finding) {
	lost := Finding{Code: "no-quorum", Severity: Critical, Area: Raft}
	pd := lost
	leaderless := Finding{Code: "no-leader", Severity: Critical, Area: Raft, Next: []Step{readLog("the voters")}}
	for _, g := range c.groups {
		switch quorum := c.HasQuorum(g); {
		case !quorum && g == c.Pd:
			pd.Code, pd.Area, pd.Summary = "pd-no-quorum", Ordering, "the placement group has no quorum: all writes and linearizable reads fail"
			pd.Evidence, pd.Next = []string{c.voters(g)}, c.recoverySteps([]uint64{g.Id})
			findings = append(findings, pd)
		case !quorum:
			c.addGroup(&lost, g.Id, c.voters(g))
		case c.leaderless(g):
			c.addGroup(&leaderless, g.Id, c.voters(g))
		}
	}
	if n := len(lost.Evidence); n > 0 {
		lost.Summary = "no quorum in " + Count(n, "region") + ": writes there fail"
		lost.Next = c.recoverySteps(lost.Regions)
		findings = append(findings, lost)
	}
	if n := len(leaderless.Evidence); n > 0 {
		leaderless.Summary = "no leader in " + Count(n, "group") + ", although enough voters are up"
		findings = append(findings, leaderless)
	}
	return findings
}

// leaderless reports whether no running voter knew a leader. One that sent no report might be the leader.
func (c *Cluster) leaderless(g *doctorpb.Group) bool {
	return !slices.ContainsFunc(g.Peers, func(p *adminpb.Peer) bool {
		return p.Role != adminpb.Peer_LEARNER && c.up[p.Store] && !c.Replica(g.Id, p.Store).GetLeaderless()
	})
}

func (c *Cluster) voters(g *doctorpb.Group) string {
	var list []string
	for _, p := range g.Peers {
		switch {
		case p.Role == adminpb.Peer_LEARNER:
		case c.up[p.Store] && c.rebuilding[replicaKey{g.Id, p.Store}]:
			list = append(list, c.Name(p.Store)+" up without data")
		case c.up[p.Store]:
			list = append(list, c.Name(p.Store)+" up")
		default:
			list = append(list, c.Name(p.Store)+" down")
		}
	}
	slices.Sort(list)
	return "voters " + strings.Join(list, ", ")
}

// votingReplicas leaves out learners and removed replicas, which are expected to lag.
func (c *Cluster) votingReplicas(m *doctorpb.Member) []*doctorpb.Replica {
	return slices.DeleteFunc(slices.Clone(m.Report.Replicas), func(r *doctorpb.Replica) bool {
		return !slices.ContainsFunc(c.byID[r.Group].GetPeers(), func(p *adminpb.Peer) bool { return p.Store == m.Id && p.Role == adminpb.Peer_VOTER })
	})
}

// ifAffected completes the summary of a finding about replicas, or returns nil if there are none.
func ifAffected(f *Finding) *Finding {
	if len(f.Evidence) == 0 {
		return nil
	}
	f.Summary += " (" + Count(len(f.Evidence), "replica") + ")"
	return f
}

func (c *Cluster) laggingReplicas(m *doctorpb.Member) *Finding {
	f := &Finding{
		Code: "replica-lag", Severity: Warning, Area: Raft, Summary: name(m) + " is far behind the leaders",
		Next: []Step{{"Unless it is catching up after a restart, check its network and disk.", metrics(m, "^(etcd_network_peer|braid_raftstore)")}},
	}
	for _, r := range c.votingReplicas(m) {
		if _, leader := c.Leader(c.byID[r.Group]); r.Before != nil && r.Positions.GetCommitted()+lagEntries < leader.GetBefore().GetCommitted() {
			c.addGroup(f, r.Group, fmt.Sprintf("%s; the leader has committed %d", positions(r.Positions), leader.Positions.GetCommitted()))
		}
	}
	return ifAffected(f)
}

func (c *Cluster) stalledOrder(m *doctorpb.Member) *Finding {
	if c.Pd == nil || !c.HasQuorum(c.Pd) {
		return nil
	}
	f := &Finding{
		Code: "ordering-stalled", Severity: Warning, Area: Ordering, Summary: "committed writes on " + name(m) + " are waiting for their revisions",
		Next: []Step{{"Find the placement group's leader; check its disk and its connection to " + name(m) + ".", "braid pd status"}},
	}
	for _, r := range c.votingReplicas(m) {
		// A replica that is busy applying takes no new order items, through no fault of the placement group.
		if r.Before.GetCommitted() > r.Before.GetOrdered() && r.Positions.GetOrdered() == r.Before.Ordered && r.Positions.GetApplied() == r.Before.Ordered {
			c.addGroup(f, r.Group, positions(r.Positions))
		}
	}
	return ifAffected(f)
}

func (c *Cluster) stalledApply(m *doctorpb.Member) *Finding {
	return c.faults(m, doctorpb.ReplicaFault_STALLED, &Finding{
		Code: "apply-stalled", Severity: Critical, Area: MVCC, Summary: name(m) + " has stopped applying",
		Next: []Step{readLog(name(m)), {"If no other finding explains it, restart that node.", "systemctl restart braid"}},
	})
}

func (c *Cluster) corruption() []Finding {
	f := Finding{
		Code: "corrupt-region", Severity: Critical, Area: MVCC,
		Next: []Step{{"Follow docs/operations/corruption.md. Stop each node that holds a replica in turn, and check its data.", "braid debug verify --data-dir DATA_DIR"}},
	}
	return c.regionFaults(f, doctorpb.ReplicaFault_CORRUPT, "corruption in %s cannot be repaired from other replicas")
}

func (c *Cluster) differences() []Finding {
	f := Finding{
		Code: "replicas-differ", Severity: Critical, Area: MVCC,
		Next: []Step{{"Start any member that is down, and compare again. If that decides nothing, choose a copy as in docs/operations/corruption.md.", "braid region verify"}},
	}
	findings := c.regionFaults(f, doctorpb.ReplicaFault_DIFFERS, "the replicas of %s hold different data")
	if len(findings) > 0 && len(findings[0].Regions) == 0 && c.Pd.GetId() == uint64(raftid.PDGroup) {
		findings[0].Summary = "the members hold different data for the placement group"
		findings[0].Next = []Step{{"Stop and replace the members whose copy is wrong, and compare again.", "braid region verify"}}
	}
	return findings
}

// regionFaults names each region once, although several nodes report it. summary formats their number.
func (c *Cluster) regionFaults(f Finding, kind doctorpb.ReplicaFault_Kind, summary string) []Finding {
	seen := map[uint64]bool{}
	for _, m := range c.reporters {
		for _, fault := range m.Report.Faults {
			if fault.Kind == kind && !seen[fault.Group] {
				seen[fault.Group] = true
				c.addGroup(&f, fault.Group, Printable(fault.Detail))
			}
		}
	}
	if len(seen) == 0 {
		return nil
	}
	f.Summary = fmt.Sprintf(summary, Count(len(seen), "region"))
	return []Finding{f}
}

func (c *Cluster) rebuildingReplicas(m *doctorpb.Member) *Finding {
	return c.faults(m, doctorpb.ReplicaFault_REBUILDING, &Finding{
		Code: "replica-rebuilding", Severity: Warning, Area: Raft, Summary: name(m) + " is rebuilding data from its peers",
		Next: []Step{readLog(name(m)), {"If the log reports corruption, look for hardware errors.", "dmesg --level=err,warn"}},
	})
}

func (c *Cluster) catchingUpReplicas(m *doctorpb.Member) *Finding {
	return c.faults(m, doctorpb.ReplicaFault_CATCHING_UP, &Finding{
		Code: "replica-catching-up", Severity: Warning, Area: Raft, Summary: name(m) + " is catching up with its peers",
		Next: []Step{{"Wait, and stop no member meanwhile. --region-snapshot-rate limits the speed.", metrics(m, "^braid_replicas_catching_up")}},
	})
}

func (c *Cluster) faults(m *doctorpb.Member, kind doctorpb.ReplicaFault_Kind, f *Finding) *Finding {
	for _, fault := range m.Report.Faults {
		if fault.Kind != kind {
			continue
		}
		evidence := Printable(fault.Detail)
		if r := c.Replica(fault.Group, m.Id); r != nil {
			evidence += "; " + positions(r.Positions)
		}
		c.addGroup(f, fault.Group, evidence)
	}
	return ifAffected(f)
}
