package zones

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

const (
	pollInterval = 5 * time.Second
	// refreshPolls is how often known zones are asked for again, and those of removed members forgotten.
	refreshPolls = 12
)

var zoneCall = peercall.Method[peercall.None, []byte]{
	ID: rpcid.Zone, Timeout: pollInterval, Request: peercall.Empty(), Response: peercall.Bytes(),
}

var descVulnerable = prometheus.NewDesc("braid_zone_vulnerable_groups",
	"Raft groups that would lose their quorum with a zone, on PD's leader.", []string{"zone", "remedy"}, nil)

var descUnknown = prometheus.NewDesc("braid_zone_unknown", "1 if this node was meant to get a zone and has none, as a pod that Kubernetes has not labelled.", nil, nil)

// Placement is the node's view of the placement group. *oracle.Oracle is one.
type Placement interface {
	Directory() *order.Directory
	PDGroup() *pdpb.Descriptor
	Leader() (raftid.StoreID, uint64)
}

// Config connects a Tracker to its node.
type Config struct {
	Zone string
	// Expected says that the node was meant to get a Zone.
	Expected  bool
	Peers     *peercall.Endpoint
	Placement Placement
	Logger    *zap.Logger
}

// Tracker remembers each member's zone, also while the member is down. On PD's leader it assesses the layout in the
// background, so that a scrape only reads the result. It is a prometheus.Collector, and safe for concurrent use.
type Tracker struct {
	cfg      Config
	assessed inputs        // owned by Run
	changed  chan struct{} // wakes Run

	mu    sync.Mutex
	zones map[raftid.StoreID]string
	stale map[raftid.StoreID]bool // to be asked as soon as they are up
	risks []Risk
}

// inputs identify a Layout.
type inputs struct {
	directory, pdEpoch uint64
	members            []Member
}

// NewTracker registers the handler for peers.
func NewTracker(cfg Config) *Tracker {
	zoneCall.HandleInline(cfg.Peers, func(_ raftid.StoreID, _ peercall.None, reply func([]byte, error)) { reply([]byte(cfg.Zone), nil) })
	return &Tracker{cfg: cfg, changed: make(chan struct{}, 1), stale: map[raftid.StoreID]bool{}, zones: map[raftid.StoreID]string{cfg.Peers.Self: cfg.Zone}}
}

// PeerChanged has a peer asked for its zone without delay, because it may have restarted in another. It does not block.
func (t *Tracker) PeerChanged(id raftid.StoreID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stale[id] = true
	task.Wake(t.changed)
}

// Zone returns the last known zone of a member, or "".
func (t *Tracker) Zone(id raftid.StoreID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.zones[id]
}

// Note records a member's zone.
func (t *Tracker) Note(id raftid.StoreID, zone string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.zones[id] = strings.ToValidUTF8(zone, "?")
}

// Run keeps the zones and the metric up to date until ctx ends.
func (t *Tracker) Run(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for polls := 1; ; {
		select {
		case <-ctx.Done():
			return
		case <-t.changed:
			t.poll(ctx, false)
		case <-tick.C:
			t.poll(ctx, polls%refreshPolls == 0)
			t.assess()
			polls++
		}
	}
}

func (t *Tracker) poll(ctx context.Context, refresh bool) {
	members, peers := t.cfg.Peers.Members(), t.cfg.Peers.LivePeers()
	t.mu.Lock()
	if refresh {
		maps.DeleteFunc(t.zones, func(id raftid.StoreID, _ string) bool { return id != t.cfg.Peers.Self && !slices.Contains(members, id) })
	} else {
		peers = slices.DeleteFunc(peers, func(id raftid.StoreID) bool { _, known := t.zones[id]; return known && !t.stale[id] })
	}
	clear(t.stale) // a peer that is down is marked again when it comes up
	t.mu.Unlock()
	zones, failures := zoneCall.CallAll(ctx, t.cfg.Peers, peers, peercall.None{})
	for id, zone := range zones {
		t.Note(id, string(zone))
	}
	for id, err := range failures {
		t.mu.Lock()
		t.stale[id] = true
		t.mu.Unlock()
		t.cfg.Logger.Debug("failed to read a member's zone", zap.Stringer("member-id", id), zap.Error(err))
	}
}

func (t *Tracker) assess() {
	dir, pd := t.cfg.Placement.Directory(), t.cfg.Placement.PDGroup()
	if leader, _ := t.cfg.Placement.Leader(); leader != t.cfg.Peers.Self || dir == nil {
		t.assessed = inputs{}
		t.publish(nil)
		return
	}
	l := Layout{Regions: dir.Regions}
	if l.PDVoters, l.RegionVoters = Voters(dir); dir.Mode != pdpb.SingleGroup {
		l.PD = pd
	}
	for _, m := range t.cfg.Peers.Table().Members {
		l.Members = append(l.Members, Member{ID: m.ID, Zone: t.Zone(m.ID), Eligible: Eligible(m.Status()), Up: t.cfg.Peers.Alive(m.ID)})
	}
	if old := t.assessed; old.directory != dir.Version || old.pdEpoch != pd.Epoch || !slices.Equal(old.members, l.Members) {
		t.assessed = inputs{dir.Version, pd.Epoch, l.Members}
		t.publish(Assess(l))
	}
}

func (t *Tracker) publish(risks []Risk) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.risks = risks
}

// Eligible reports whether a member in a state, as pdpb.Member.Status names it, may be given voters.
func Eligible(state string) bool { return state == "voter" || state == "promoting" }

// Voters returns how many voters PD and each region should have, or zeros if there is no member table.
func Voters(dir *order.Directory) (pd, region int) {
	if dir.Cluster == nil {
		return 0, 0
	}
	members := membership.VotingMembers(dir.Cluster)
	return min(members, membership.VotersMax(dir, raftid.PDGroup)), min(members, membership.VotersMax(dir, raftid.FirstRegion))
}

// Describe implements prometheus.Collector.
func (t *Tracker) Describe(ch chan<- *prometheus.Desc) {
	ch <- descVulnerable
	ch <- descUnknown
}

// Collect implements prometheus.Collector.
func (t *Tracker) Collect(ch chan<- prometheus.Metric) {
	t.mu.Lock()
	risks := t.risks
	t.mu.Unlock()
	unknown := 0.0
	if t.cfg.Expected && t.cfg.Zone == "" {
		unknown = 1
	}
	ch <- prometheus.MustNewConstMetric(descUnknown, prometheus.GaugeValue, unknown)
	for _, r := range risks {
		ch <- prometheus.MustNewConstMetric(descVulnerable, prometheus.GaugeValue, float64(len(r.Groups)), r.Zone, r.Remedy.String())
	}
}
