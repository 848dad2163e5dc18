// Package stopcheck decides whether some members can be stopped without costing a group its quorum (N11).
//
// Check is a pure function of a survey. A survey has only what members reported after it was requested, so a member
// that has just stopped does not count although its peers still take it to be alive.
package stopcheck

import (
	"cmp"
	"fmt"
	"slices"

	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// check is the state of one call of Check.
type check struct {
	*doctor.Cluster
	members map[uint64]*doctorpb.Member
	named   map[uint64]bool
	faults  map[replicaID]doctorpb.ReplicaFault_Kind
	links   links
	moves   map[uint64]*adminpb.Operator // the running ones, by group

	// untrusted members could not connect to a restarted one.
	untrusted map[uint64]bool
}

type replicaID struct{ group, store uint64 }

// Check says whether the members with the given ids can be stopped together.
func Check(s *doctorpb.Survey, stop []uint64) Verdict {
	c := newCheck(s, stop)
	v := Verdict{Members: []string{}, Down: []string{}, Groups: []Group{}, Unknown: c.unknown()}
	for _, m := range s.Members {
		if c.named[m.Id] {
			v.Members, v.Warnings = append(v.Members, c.Name(m.Id)), append(v.Warnings, c.restartRisks(m)...)
		}
		if m.Report == nil {
			v.Down = append(v.Down, c.Name(m.Id))
		}
	}
	slices.Sort(v.Members)
	slices.Sort(v.Down)
	for _, g := range c.groups() {
		if risk := c.judge(g); risk != nil {
			v.Groups = append(v.Groups, *risk)
			v.Hopeless = v.Hopeless || risk.Hopeless && v.Unknown == ""
		}
	}
	v.OK = v.Unknown == "" && len(v.Groups) == 0
	return v
}

func newCheck(s *doctorpb.Survey, stop []uint64) *check {
	c := &check{
		Cluster: doctor.NewCluster(s), members: map[uint64]*doctorpb.Member{}, named: map[uint64]bool{},
		faults: map[replicaID]doctorpb.ReplicaFault_Kind{}, moves: map[uint64]*adminpb.Operator{},
	}
	for _, id := range stop {
		c.named[id] = true
	}
	for _, m := range s.Members {
		c.members[m.Id] = m
		for _, f := range m.Report.GetFaults() {
			if f.Kind != doctorpb.ReplicaFault_DIFFERS { // it is about the region, whose replicas still vote
				c.faults[replicaID{f.Group, m.Id}] = f.Kind
			}
		}
	}
	c.links, c.untrusted = linksWithout(s.Members, c.named), c.Untrusted()
	for _, o := range c.Scheduler().GetOperators() {
		if o.Kind == "move" && o.Result == "" {
			c.moves[o.Region] = o
		}
	}
	return c
}

func (c *check) restartRisks(m *doctorpb.Member) (risks []string) {
	for _, file := range m.Report.GetUnusableTlsFiles() {
		risks = append(risks, fmt.Sprintf("%s would not start again: %s", c.Name(m.Id), doctor.Printable(file.Error)))
	}
	if c.untrusted[m.Id] {
		risks = append(risks, c.Name(m.Id)+" could not connect to all peers again; braid doctor names the missing CA")
	}
	return risks
}

func (c *check) groups() []*doctorpb.Group {
	if c.Pd == nil {
		return c.Regions
	}
	return append([]*doctorpb.Group{c.Pd}, c.Regions...)
}

// unknown says why the survey's layout may not be the cluster's, or returns "".
func (c *check) unknown() string {
	if len(c.Regions) == 0 {
		return "the endpoint knows no regions yet"
	}
	// The first group holds the layout. Without it, the endpoint may be on the small side of a partition.
	first := c.groups()[0]
	if _, leader := c.Leader(first); leader == nil || !quorumOf(first, func(id uint64) bool { return c.members[id].GetReport() != nil }) {
		return "the endpoint does not reach the leader and a quorum of " + c.describe(first).String()
	}
	byID := map[uint64]*doctorpb.Group{}
	for _, g := range c.groups() {
		byID[g.Id] = g
	}
	for _, m := range c.Members {
		for _, r := range m.Report.GetReplicas() {
			g := byID[r.Group]
			_, leader := c.Leader(g)
			if !holds(g, m.Id) && (r.Leading || c.named[m.Id] && leader != nil && keepsUp(r, leader)) {
				return fmt.Sprintf("%s has a replica of group %d that the endpoint does not know of yet", c.Name(m.Id), r.Group)
			}
		}
	}
	return ""
}

// judge returns nil if stopping the members costs a group nothing, now or when its running change completes.
func (c *check) judge(g *doctorpb.Group) *Group {
	change := c.changeOf(g)
	// A member that all have lost is stopped already.
	worsens := func(id uint64) bool { return c.named[id] && c.DownSince(id).IsZero() }
	if !slices.ContainsFunc(voters(g), worsens) && !slices.ContainsFunc(change.joining, worsens) {
		return nil
	}
	counts := func(id uint64) bool { return c.obstacle(g, id, slices.Contains(change.joining, id)) == "" }
	risk := c.describe(g)
	switch {
	case !quorumOf(g, counts):
		risk.Reason = "too few voters would remain"
		risk.Hopeless = !change.expected && !quorumOf(g, func(id uint64) bool { return !c.named[id] })
	case !change.keepsQuorum(counts):
		risk.Reason = "too few voters would remain once its change of replicas completes"
	case !c.staysConnected(g, &change, counts):
		risk.Reason = "the remaining voters cannot reach each other"
	default:
		return nil
	}
	for _, id := range slices.Concat(voters(g), change.joining) {
		joining := slices.Contains(change.joining, id)
		risk.Voters = append(risk.Voters, Voter{Name: c.Name(id), Incoming: joining, State: cmp.Or(c.obstacle(g, id, joining), StateReady)})
	}
	slices.SortFunc(risk.Voters, func(a, b Voter) int { return cmp.Compare(a.Name, b.Name) })
	return &risk
}

// staysConnected reports whether one of the voters that count could lead a quorum of them.
func (c *check) staysConnected(g *doctorpb.Group, change *change, counts func(uint64) bool) bool {
	return slices.ContainsFunc(voters(g), func(leader uint64) bool {
		follows := func(id uint64) bool { return counts(id) && c.links.connect(leader, id) }
		return counts(leader) && quorumOf(g, follows) && change.keepsQuorum(follows)
	})
}

// obstacle says why a store would not count towards a group's quorum, or returns "". A replica that is joining the voters
// may lag, because it gets its vote only when it has caught up.
func (c *check) obstacle(g *doctorpb.Group, store uint64, joining bool) string {
	report := c.members[store].GetReport()
	replica := c.Replica(g.Id, store)
	_, leader := c.Leader(g)
	fault, faulty := c.faults[replicaID{g.Id, store}]
	switch {
	case c.named[store]:
		return StateToStop
	case report == nil:
		return "not responding"
	case report.Disk.GetStalled() || report.Disk.GetGone() != "":
		return "disk failing"
	case c.untrusted[store]:
		return "with an untrusted certificate or a missing CA"
	case joining:
		return ""
	case faulty && fault == doctorpb.ReplicaFault_CORRUPT:
		return "corrupt"
	case faulty && fault == doctorpb.ReplicaFault_STALLED:
		return "stalled"
	case leader == nil:
		return "without a leader"
	case faulty, replica == nil, !keepsUp(replica, leader):
		return "catching up"
	case !report.Serving:
		return "starting"
	}
	return ""
}

// keepsUp reports whether a replica ended the observation at least where its leader began it.
func keepsUp(r, leader *doctorpb.Replica) bool {
	began := cmp.Or(leader.Before, leader.Positions)
	return r.Term == leader.Term && !r.Leaderless &&
		r.Positions.GetCommitted() >= began.GetCommitted() && r.Positions.GetApplied() >= began.GetApplied()
}

func (c *check) describe(g *doctorpb.Group) Group {
	if g == c.Pd {
		return Group{ID: g.Id, Placement: true}
	}
	return Group{ID: g.Id, Range: doctor.Span(g.StartKey, g.EndKey)}
}

// Resolve returns the ids of members that are given by name, or by id in hexadecimal or decimal.
func Resolve(s *doctorpb.Survey, names []string) (ids []uint64, err error) {
	for _, name := range names {
		var found []uint64
		for _, m := range s.Members {
			if name != "" && slices.Contains([]string{m.Name, fmt.Sprintf("%x", m.Id), fmt.Sprint(m.Id)}, name) {
				found = append(found, m.Id)
			}
		}
		if len(found) == 0 {
			return nil, failure.NotFound.Errorf("no store has the name or id %q; braid store list shows them", name)
		}
		if len(found) > 1 {
			return nil, failure.Invalid.Errorf("%q names several stores; use one of the ids %x", name, found)
		}
		ids = append(ids, found[0])
	}
	return ids, nil
}

// ResolveZones returns the ids of the members in some zones. One whose zone is unknown has not reported, and so counts
// towards no quorum anyway.
func ResolveZones(s *doctorpb.Survey, zones []string) (ids []uint64, err error) {
	c := doctor.NewCluster(s)
	for _, zone := range zones {
		if !slices.Contains(c.Zones(), zone) {
			return nil, failure.NotFound.Errorf("no store is known to be in zone %q; the known zones are %q", zone, c.Zones())
		}
		for _, m := range c.InZone(zone) {
			ids = append(ids, m.Id)
		}
	}
	return ids, nil
}
