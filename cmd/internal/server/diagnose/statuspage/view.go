package statuspage

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin/clustersize"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/survey"
)

const (
	rowsPerPage = 20
	movesMax    = 7
)

// view is everything that the page shows. Nodes are named by hexadecimal id.
type view struct {
	doctor.Diagnosis
	Time        time.Time `json:"time"`
	SingleGroup bool      `json:"singleGroup"`
	Notice      string    `json:"standbyNotice,omitempty"`
	CopyNotice  string    `json:"copyNotice,omitempty"` // while replicas remain to be copied
	Alarms      []string  `json:"alarms"`
	Moves       []move    `json:"moves"` // running ones, then the last finished ones
	Running     int       `json:"running"`
	Requests    requests  `json:"requests"`

	Size *clustersize.Size `json:"size"`
	// Server is the name of the node that serves the page. Others are the pages to use when it fails.
	Server string `json:"server"`
	Others []link `json:"others"`

	QueryError string   `json:"queryError,omitempty"` // what was ignored
	Selected   int      `json:"selected"`             // regions
	Columns    []column `json:"columns"`
	Heat       heat     `json:"heat"`
	Rows       []row    `json:"rows"`
	Page       int      `json:"page"`
	Pages      int      `json:"pages"`
}

// column is one or more adjacent regions on the key axis.
type column struct {
	First    uint64 `json:"first"`
	Last     uint64 `json:"last"`
	Regions  int    `json:"regions"`
	Start    *key   `json:"start"`
	End      *key   `json:"end"`
	Bytes    uint64 `json:"bytes"`
	NoQuorum int    `json:"noQuorum"`
	// NoQuorumSeconds is for how long a region has certainly had no quorum.
	NoQuorumSeconds float64          `json:"noQuorumSeconds,omitempty"`
	Nodes           map[string]share `json:"nodes"`
}

// share is a node's part in a column.
type share struct {
	Replicas int    `json:"replicas"`
	Leaders  int    `json:"leaders"`
	Changing int    `json:"changing"` // replicas that are not plain voters
	Uncopied int    `json:"uncopied"` // those of them that have no data yet
	Bytes    uint64 `json:"bytes"`    // of the regions that it leads
}

type heat struct {
	PeriodSeconds float64     `json:"periodSeconds"`
	Nodes         int         `json:"nodes"`   // that contributed
	Periods       [][]float64 `json:"periods"` // newest first: requests per second by column, or null for none
}

type row struct {
	ID        uint64              `json:"id"`
	Start     *key                `json:"start"`
	End       *key                `json:"end"`
	Leader    string              `json:"leader"`
	Quorum    bool                `json:"quorum"`
	Replicas  []replica           `json:"replicas"`
	Bytes     uint64              `json:"bytes"`
	Load      float64             `json:"load"`
	Positions *doctorpb.Positions `json:"positions"` // of the leader
}

type replica struct {
	Node string `json:"node"`
	Role string `json:"role,omitempty"` // unless it is a plain voter
}

type move struct {
	Kind    string `json:"kind"`
	Region  uint64 `json:"region"`
	From    string `json:"from"`
	To      string `json:"to"`
	Reason  string `json:"reason"`
	State   string `json:"state"`
	Running bool   `json:"running"`
}

type region struct {
	*doctorpb.Group
	leader, bytes uint64
	load          float64
}

func nodeID(store uint64) string {
	if store == 0 {
		return ""
	}
	return fmt.Sprintf("%x", store)
}

// byZone puts the nodes without a known zone last.
func byZone(a, b doctor.Node) int {
	if a.Zone == "" || b.Zone == "" {
		return cmp.Compare(b.Zone, a.Zone)
	}
	return cmp.Compare(a.Zone, b.Zone)
}

// view returns a view without what happened over time, and the request for that.
func (s *snapshot) view(q query) (*view, *doctorpb.HistoryRequest) {
	v := &view{Diagnosis: s.diagnosis, Time: s.at, SingleGroup: s.SingleGroup, Notice: standbyNotice(s.StandbyStatus()), Size: s.size()}
	if p := v.Copying; p != nil && p.CopiesLeft > 0 {
		v.CopyNotice = p.Summary
	}
	for _, a := range s.Alarms() {
		v.Alarms = append(v.Alarms, a.Type+" on "+s.Name(a.Member))
	}
	running, finished := s.moves()
	v.Moves, v.Running = append(running, finished...), len(running)
	v.Moves = v.Moves[:min(len(v.Moves), movesMax)]

	var regions []region
	for _, g := range s.selection(q) {
		regions = append(regions, s.region(g))
	}
	ranges := &doctorpb.HistoryRequest{}
	for part := range slices.Chunk(regions, parts(len(regions), survey.RangesMax)) {
		v.Columns = append(v.Columns, s.column(part))
		ranges.StartKeys, ranges.EndKey = append(ranges.StartKeys, part[0].StartKey), part[len(part)-1].EndKey
	}
	slices.SortStableFunc(regions, q.order)
	v.Selected, v.Pages = len(regions), parts(len(regions), rowsPerPage)
	v.Page = int(min(q.page, uint64(v.Pages-1)))
	for _, r := range regions[v.Page*rowsPerPage : min(len(regions), (v.Page+1)*rowsPerPage)] {
		v.Rows = append(v.Rows, s.row(r))
	}
	return v, ranges
}

// parts divides and rounds up, to at least 1.
func parts(n, size int) int { return max(1, (n+size-1)/size) }

func (s *snapshot) region(g *doctorpb.Group) region {
	if !s.HasQuorum(g) { // a leader may not have noticed yet
		return region{Group: g}
	}
	store, leader := s.Leader(g)
	r := region{Group: g, leader: store, bytes: leader.GetBytes()}
	for _, p := range g.Peers {
		r.load += float64(s.Replica(g.Id, p.Store).GetLoad())
	}
	return r
}

// outage returns how long ago a group's last replica went down, or zero if that is unknown.
func (s *snapshot) outage(g *doctorpb.Group) time.Duration {
	var last time.Time
	for _, p := range g.Peers {
		if since := s.DownSince(p.Store); since.After(last) {
			last = since
		}
	}
	if last.IsZero() {
		return 0
	}
	return max(s.at.Sub(last), 0)
}

func (s *snapshot) column(regions []region) column {
	first, last := regions[0], regions[len(regions)-1]
	c := column{
		First: first.Id, Last: last.Id, Regions: len(regions),
		Start: s.boundary(first.StartKey, columnKeyBytes), End: s.boundary(last.EndKey, columnKeyBytes),
		Nodes: map[string]share{},
	}
	for _, r := range regions {
		c.Bytes += r.bytes
		if !s.HasQuorum(r.Group) {
			c.NoQuorum, c.NoQuorumSeconds = c.NoQuorum+1, max(c.NoQuorumSeconds, s.outage(r.Group).Seconds())
		}
		for _, p := range r.Peers {
			id := nodeID(p.Store)
			n := c.Nodes[id]
			n.Replicas++
			if p.Role != adminpb.Peer_VOTER {
				n.Changing++
			}
			if s.uncopied(r, p) {
				n.Uncopied++
			}
			if p.Store == r.leader {
				n.Leaders, n.Bytes = n.Leaders+1, n.Bytes+r.bytes
			}
			c.Nodes[id] = n
		}
	}
	return c
}

// uncopied reports whether a learner still waits for its data. An empty replica stands at the index where its region's
// log began, so it applies nothing, and lacks what the leader had before the observation.
func (s *snapshot) uncopied(r region, p *adminpb.Peer) bool {
	serving := func(m *doctorpb.Member) bool { return m.Id == p.Store && m.Report.GetServing() }
	if p.Role != adminpb.Peer_LEARNER || !slices.ContainsFunc(s.Members, serving) {
		return false
	}
	learner := s.Replica(r.Id, p.Store)
	if learner == nil {
		return true
	}
	applied := learner.Positions.GetApplied()
	advancing := learner.Before != nil && applied > learner.Before.Applied
	return !advancing && applied < s.Replica(r.Id, r.leader).GetBefore().GetApplied()
}

func (s *snapshot) row(r region) row {
	var replicas []replica
	for _, p := range slices.SortedFunc(slices.Values(r.Peers), func(a, b *adminpb.Peer) int { return cmp.Compare(s.Name(a.Store), s.Name(b.Store)) }) {
		x := replica{Node: nodeID(p.Store)}
		if p.Role != adminpb.Peer_VOTER {
			x.Role = strings.ToLower(p.Role.String())
		}
		if s.uncopied(r, p) {
			x.Role += ", not copied yet"
		}
		replicas = append(replicas, x)
	}
	return row{
		ID: r.Id, Start: s.boundary(r.StartKey, rowKeyBytes), End: s.boundary(r.EndKey, rowKeyBytes),
		Leader: nodeID(r.leader), Quorum: s.HasQuorum(r.Group),
		Replicas: replicas, Bytes: r.bytes, Load: r.load, Positions: s.Replica(r.Id, r.leader).GetPositions(),
	}
}

func (s *snapshot) moves() (running, finished []move) {
	listed := map[uint64]bool{}
	for _, o := range slices.Backward(s.Scheduler().GetOperators()) {
		m := move{o.Kind, o.Region, nodeID(o.FromStore), nodeID(o.ToStore), o.Reason, cmp.Or(o.Result, o.Waiting, "running"), o.Result == ""}
		if m.Running {
			running, listed[o.Region] = append(running, m), true
		} else {
			finished = append(finished, m)
		}
	}
	// Drains and member changes move replicas without an operator.
	learners := map[uint64]bool{}
	for _, m := range s.Members {
		learners[m.Id] = m.State == "learner" || m.State == "unstarted"
	}
	for _, g := range s.Regions {
		for _, p := range g.Peers {
			if p.Role != adminpb.Peer_VOTER && !learners[p.Store] && !listed[g.Id] {
				running = append(running, move{"replica", g.Id, "", nodeID(p.Store), "membership change", strings.ToLower(p.Role.String()), true})
				break
			}
		}
	}
	return running, finished
}

func sumHistories(histories []*doctorpb.History, columns int) heat {
	sum := heat{PeriodSeconds: survey.Period.Seconds(), Nodes: len(histories), Periods: [][]float64{}}
	for _, h := range histories {
		for age, p := range h.Periods {
			if age == len(sum.Periods) {
				sum.Periods = append(sum.Periods, nil)
			}
			if len(p.Load) != columns {
				continue
			}
			if sum.Periods[age] == nil {
				sum.Periods[age] = make([]float64, columns)
			}
			for i, load := range p.Load {
				sum.Periods[age][i] = math.Round(10*(sum.Periods[age][i]+float64(load))) / 10
			}
		}
	}
	return sum
}
