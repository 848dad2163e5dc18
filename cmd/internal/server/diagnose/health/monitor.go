package health

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/diagnose/health/healthpb"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
)

const (
	// samplesPerLimit is how many samples fit into Limits.Leaderless, and how many a notice outlasts.
	samplesPerLimit = 5
	// noticeReplicasMax bounds a notice to a few hundred kilobytes.
	noticeReplicasMax = 16384
	remindEvery       = 30 * time.Second
)

var noticeCall = peercall.Method[*healthpb.Notice, peercall.None]{
	ID: rpcid.HealthNotice, Request: peercall.Proto[healthpb.Notice](), Response: peercall.Empty(),
}

// Config connects a Monitor to its store.
type Config struct {
	Peers    *peercall.Endpoint
	Limits   Limits
	Local    Local
	Registry prometheus.Registerer
	Logger   *zap.Logger
	// Stopping, if set, reports a planned stop. Problems are then left to the logs of the members that remain.
	Stopping func() bool
}

// Monitor keeps a Report up to date. It is safe for concurrent use.
type Monitor struct {
	cfg     Config
	catchUp catchUp
	index   shownIndex

	mu      sync.Mutex
	notices map[raftid.StoreID]*notice // this store's included
	corrupt map[pdpb.RegionID]string
	up      map[raftid.StoreID]bool // as of report
	report  *Report
}

type notice struct {
	replicas []*healthpb.Replica
	age      int // in samples
}

// New returns a Monitor. Until Run, it knows nothing about the local replicas.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, notices: map[raftid.StoreID]*notice{}, corrupt: map[pdpb.RegionID]string{}}
	m.catchUp.origin, m.catchUp.TargetFor = time.Now(), cfg.Limits.Leaderless
	gauge := func(name, help string, value func(*Report) int) {
		cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(value(m.Report())) }))
	}
	count := func(kind Kind) func(*Report) int { return func(r *Report) int { return r.counts[kind] } }
	gauge("braid_regions_unavailable", "Regions that take no writes through this node.", func(r *Report) int { return r.Unavailable })
	gauge("braid_regions_corrupt", "Regions that are corrupt and have no copy to be repaired from.", count(Corrupt))
	gauge("braid_replicas_stalled", "Local replicas and remote leaders that have stopped applying.", count(Stalled))
	gauge("braid_replicas_catching_up", "Local voting replicas that are far behind and wait for their leader.", count(CatchingUp))
	gauge("braid_replicas_rebuilding", "Local voting replicas that wait for a snapshot.", count(Rebuilding))
	noticeCall.HandleInline(cfg.Peers, m.serveNotice)
	return m
}

// Report returns the last assessment, or a new one if a store has gone down or come up since.
func (m *Monitor) Report() *Report {
	up := map[raftid.StoreID]bool{}
	for _, member := range m.cfg.Peers.Table().Members {
		up[member.ID] = m.cfg.Peers.Alive(member.ID)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.report == nil || !maps.Equal(up, m.up) {
		v := view{self: m.cfg.Peers.Self, regions: m.cfg.Local.Regions(), up: up, troubled: map[replicaID]*healthpb.Replica{}}
		for store, n := range m.notices {
			for i := 0; i < len(n.replicas) && up[store]; i++ {
				v.troubled[replicaID{pdpb.RegionID(n.replicas[i].Region), store}] = n.replicas[i]
			}
		}
		m.report, m.up = v.assess(), up
	}
	return m.report
}

// Lost returns the regions in which no voter has state.
func (m *Monitor) Lost() []pdpb.Descriptor { return m.Report().Lost }

// SetCorrupt names a region as a cause of the CORRUPT alarm, until that is disarmed.
func (m *Monitor) SetCorrupt(id pdpb.RegionID, evidence string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.corrupt[id] = evidence
}

func (m *Monitor) serveNotice(from raftid.StoreID, msg *healthpb.Notice, reply func(peercall.None, error)) {
	m.mu.Lock()
	m.notices[from] = &notice{replicas: msg.Replicas}
	m.mu.Unlock()
	reply(peercall.None{}, nil)
}

// Run samples the local replicas until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	interval := m.cfg.Limits.Leaderless / samplesPerLimit
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.awaitCaughtUp(ctx, interval) })
	t, log := tracker{limits: m.cfg.Limits}, problemLog{Logger: m.cfg.Logger, peers: m.cfg.Peers}
	for announced := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// Ticks are counted instead of time, so a suspended process does not find all its replicas stalled.
		local := m.update(t.observe(m.cfg.Local.Samples, interval))
		m.catchUp.samples.Add(1)
		m.advanceIndex()
		if m.cfg.Stopping == nil || !m.cfg.Stopping() {
			log.note(m.Report(), time.Now())
		}
		if len(local) > 0 || announced {
			m.announce(ctx, local, interval)
		}
		announced = len(local) > 0
	}
}

// update expires notices and replaces this store's, which it returns.
func (m *Monitor) update(local []*healthpb.Replica) []*healthpb.Replica {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.corrupt) > 0 && !m.cfg.Local.Alarmed() {
		clear(m.corrupt)
	}
	rest := maps.Clone(m.corrupt)
	for _, r := range local {
		r.Corruption = rest[pdpb.RegionID(r.Region)]
		delete(rest, pdpb.RegionID(r.Region))
	}
	for _, id := range slices.Sorted(maps.Keys(rest)) {
		local = append(local, &healthpb.Replica{Region: uint64(id), Corruption: rest[id]})
	}
	for store, n := range m.notices {
		if n.age++; n.age > samplesPerLimit {
			delete(m.notices, store)
		}
	}
	m.notices[m.cfg.Peers.Self], m.report = &notice{replicas: local}, nil
	return local
}

func (m *Monitor) announce(ctx context.Context, local []*healthpb.Replica, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, failures := noticeCall.CallAll(ctx, m.cfg.Peers, m.cfg.Peers.LivePeers(), &healthpb.Notice{Replicas: local[:min(len(local), noticeReplicasMax)]})
	for id, err := range failures {
		m.cfg.Logger.Debug("failed to send a health notice", zap.Stringer("member-id", id), zap.Error(err))
	}
}

// problemLog writes one line per kind of problem, however many regions have it.
type problemLog struct {
	*zap.Logger
	peers  *peercall.Endpoint
	logged map[Kind]time.Time // of the current problems
}

func (l *problemLog) note(r *Report, now time.Time) {
	logged := map[Kind]time.Time{}
	for _, p := range r.Problems {
		if _, done := logged[p.Kind]; done || p.Kind == Rebuilding { // the host logs those
			continue
		}
		if logged[p.Kind] = l.logged[p.Kind]; now.Sub(logged[p.Kind]) >= remindEvery {
			logged[p.Kind] = now
			l.Warn("region "+predicates[p.Kind], zap.Uint64("region", uint64(p.Region)), zap.Stringer("range", p.Span),
				zap.Stringer("problem", p), zap.Int("affected", r.counts[p.Kind]), zap.Strings("members-down", l.membersDown()))
		}
	}
	if len(logged) == 0 && len(l.logged) > 0 {
		l.Info("all regions are healthy again")
	}
	l.logged = logged
}

func (l *problemLog) membersDown() (names []string) {
	for _, m := range l.peers.Table().Members {
		if !l.peers.Alive(m.ID) {
			names = append(names, cmp.Or(m.Name, m.ID.String()))
		}
	}
	return names
}
