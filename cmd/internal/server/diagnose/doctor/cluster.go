package doctor

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/internal/raftid"
)

// Cluster is an immutable index of a survey.
type Cluster struct {
	*doctorpb.Survey
	members    []*doctorpb.Member // by name
	reporters  []*doctorpb.Member // those that have a report
	up         map[uint64]bool
	groups     []*doctorpb.Group // the placement group and the regions
	byID       map[uint64]*doctorpb.Group
	replicas   map[replicaKey]*doctorpb.Replica
	rebuilding map[replicaKey]bool // voters without state
}

type replicaKey struct{ group, store uint64 }

// NewCluster indexes a survey.
func NewCluster(s *doctorpb.Survey) *Cluster {
	c := &Cluster{
		Survey: s, members: slices.Clone(s.Members), groups: s.Regions,
		up: map[uint64]bool{}, byID: map[uint64]*doctorpb.Group{}, replicas: map[replicaKey]*doctorpb.Replica{},
		rebuilding: map[replicaKey]bool{},
	}
	slices.SortFunc(c.members, func(a, b *doctorpb.Member) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Id, b.Id)) })
	if s.Pd != nil {
		c.groups = append([]*doctorpb.Group{s.Pd}, s.Regions...)
	}
	for _, g := range c.groups {
		c.byID[g.Id] = g
	}
	for _, m := range c.members {
		if m.Report == nil {
			continue
		}
		c.reporters = append(c.reporters, m)
		for _, peer := range m.Report.Reachable {
			c.up[peer] = true
		}
		for _, r := range m.Report.Replicas {
			c.replicas[replicaKey{r.Group, m.Id}] = r
		}
		for _, f := range m.Report.Faults {
			if f.Kind == doctorpb.ReplicaFault_REBUILDING {
				c.rebuilding[replicaKey{f.Group, m.Id}] = true
			}
		}
	}
	for _, m := range c.reporters {
		c.up[m.Id] = !m.Report.Disk.GetStalled()
	}
	return c
}

// Replica returns what a store reported of its replica of a group, or nil.
func (c *Cluster) Replica(group, store uint64) *doctorpb.Replica {
	return c.replicas[replicaKey{group, store}]
}

// Leader returns the replica that leads a group in the highest term; zero and nil if none reported so.
func (c *Cluster) Leader(g *doctorpb.Group) (store uint64, leader *doctorpb.Replica) {
	for _, p := range g.GetPeers() {
		if r := c.Replica(g.Id, p.Store); r.GetLeading() && r.Term >= leader.GetTerm() {
			store, leader = p.Store, r
		}
	}
	return store, leader
}

// HasQuorum reports whether a majority of a group's voters is up, in both halves of a joint configuration. If any
// voter is down, another must have state, because a replica without state cannot be elected.
func (c *Cluster) HasQuorum(g *doctorpb.Group) bool {
	anyDown, canLead := false, false
	for _, p := range g.Peers {
		if p.Role != adminpb.Peer_LEARNER {
			anyDown = anyDown || !c.up[p.Store]
			canLead = canLead || c.up[p.Store] && !c.rebuilding[replicaKey{g.Id, p.Store}]
		}
	}
	d := Descriptor(g)
	return (!anyDown || canLead) && d.QuorumOf(func(store raftid.StoreID) bool { return c.up[uint64(store)] })
}

// Heard reports whether a member has reported, or is heard by one that has, and its disk is not stalled.
func (c *Cluster) Heard(store uint64) bool { return c.up[store] }

// DownSince returns when the last reporting node lost a member. It is zero if the member is up, or if no node knows.
func (c *Cluster) DownSince(store uint64) time.Time {
	var latest int64
	for _, m := range c.reporters {
		latest = max(latest, m.Report.DownSince[store])
	}
	if latest == 0 || c.up[store] {
		return time.Time{}
	}
	return time.UnixMilli(latest).UTC()
}

// Find returns the index of the region that holds a key, or -1 if no regions are known.
func (c *Cluster) Find(key []byte) int {
	return sort.Search(len(c.Regions), func(i int) bool { return bytes.Compare(c.Regions[i].StartKey, key) > 0 }) - 1
}

// Scheduler returns the scheduler's status, or nil if it is not running.
func (c *Cluster) Scheduler() *adminpb.SchedulerStatusResponse {
	leader, _ := c.Leader(c.Pd)
	return c.member(leader).Report.GetScheduler()
}

// Alarms returns the raised alarms.
func (c *Cluster) Alarms() []*doctorpb.Alarm { return c.newest().GetAlarms() }

// Name returns a member's printable name, or else its id.
func (c *Cluster) Name(store uint64) string { return name(c.member(store)) }

func name(m *doctorpb.Member) string { return cmp.Or(Printable(m.Name), fmt.Sprintf("%x", m.Id)) }

func (c *Cluster) member(id uint64) *doctorpb.Member {
	for _, m := range c.members {
		if m.Id == id {
			return m
		}
	}
	return &doctorpb.Member{Id: id}
}

// newest returns the report of the node that knows the highest revision, or nil.
func (c *Cluster) newest() (report *doctorpb.NodeReport) {
	leader, _ := c.Leader(c.Pd)
	for _, m := range c.reporters {
		if report == nil || m.Report.Revision > report.Revision || m.Report.Revision == report.Revision && m.Id == leader {
			report = m.Report
		}
	}
	return report
}

func (c *Cluster) describe(group uint64) string {
	switch g := c.byID[group]; g {
	case nil:
		return fmt.Sprintf("region %d", group)
	case c.Pd:
		return "the placement group"
	default:
		return fmt.Sprintf("region %d %s", group, Span(g.StartKey, g.EndKey))
	}
}

// addGroup adds a line of evidence about a group to a finding.
func (c *Cluster) addGroup(f *Finding, group uint64, evidence string) {
	if group != c.Pd.GetId() {
		f.Regions = append(f.Regions, group)
	}
	f.Evidence = append(f.Evidence, c.describe(group)+": "+evidence)
}
