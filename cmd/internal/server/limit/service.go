package limit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/gateway"
	"braid/gateway/admission"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/leasesvc"
	"braid/mvcc"
)

const (
	// interval is the length of a round.
	interval = 500 * time.Millisecond
	// scanOverhead is about what a scan costs beside its pages.
	scanOverhead  = 200 * time.Microsecond
	fullListedMax = 100
)

var updateCall = peercall.Method[*limitpb.Update, *limitpb.Counters]{
	ID: rpcid.LimitUpdate, Timeout: 2 * interval, Request: peercall.Proto[limitpb.Update](), Response: peercall.Proto[limitpb.Counters](),
}

// Gate enforces the rates. gateway.Backlog is one.
type Gate interface {
	TakeUse() []admission.Use
	SetShares(map[string]float64)
}

// Config connects a Service to its node.
type Config struct {
	Peers    *peercall.Endpoint
	NameOf   func(raftid.StoreID) string
	Leader   func() (_ raftid.StoreID, term uint64) // of PD
	Writable func() bool                            // false on a standby
	Revision func() mvcc.Revision
	Range    func(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)
	Permit   func(context.Context) error // checks the permit of a request
	Scan     func(context.Context, usage.Query) (*usagepb.Report, error)
	// TimeToLive is gateway.Leases.TimeToLive.
	TimeToLive func(ctx context.Context, id int64, keys bool) (leasesvc.Info, mvcc.Revision, error)
	// PermitScan is gateway.Server.PermitScan.
	PermitScan     func(ctx context.Context, prefix []byte) (*gateway.Scan, error)
	Gate           func() Gate
	RequestTimeout time.Duration
	Logger         *zap.Logger
}

// Service is a node's gateway.Limiter, limitpb.LimitsServer and prometheus.Collector. It is safe for concurrent use.
type Service struct {
	limitpb.UnimplementedLimitsServer
	enforcer
	// stored and leading are set while the node leads.
	stored         atomic.Pointer[limitpb.ListResponse]
	leading        atomic.Pointer[loop]
	sequence       atomic.Uint64 // of the updates that it sends
	verifyFailures rate.Sometimes
}

// New registers the handler for peers.
func New(cfg Config) *Service {
	s := &Service{enforcer: enforcer{cfg: cfg, origin: time.Now(), puts: map[string]*int64{}}, verifyFailures: rate.Sometimes{Interval: time.Minute}}
	updateCall.Handle(cfg.Peers, func(_ context.Context, u *limitpb.Update) (*limitpb.Counters, error) {
		if u.Leader == 0 {
			return &limitpb.Counters{Tenants: s.tenantsUnder(string(u.Prefix))}, nil
		} else if leader, _ := cfg.Leader(); uint64(leader) != u.Leader { // it would take its successor's counters
			return nil, errors.New("the sender does not lead PD")
		}
		counters := s.update(u)
		if counters == nil {
			return nil, errors.New("a later update has arrived first")
		}
		return counters, nil
	})
	return s
}

func (s *Service) read(ctx context.Context) (*pb.RangeResponse, error) {
	resp, err := s.cfg.Range(ctx, &pb.RangeRequest{Key: []byte(gateway.LimitsPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(gateway.LimitsPrefix)), Limit: limitsMax})
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "failed to read the limits: %v", err)
	}
	return resp, nil
}

func listOf(resp *pb.RangeResponse) *limitpb.ListResponse {
	list := parse(resp.Kvs)
	if resp.More {
		list.Ignored = append(list.Ignored, fmt.Sprintf("all after %.*q: there may be at most %d", prefixMax, resp.Kvs[limitsMax-1].Key[len(gateway.LimitsPrefix):], limitsMax))
	}
	return list
}

// List implements limitpb.LimitsServer.
func (s *Service) List(ctx context.Context, req *limitpb.ListRequest) (*limitpb.ListResponse, error) {
	tenant, err := s.cfg.PermitScan(ctx, req.Prefix)
	if err != nil {
		return nil, err
	}
	if tenant != nil { // not charged, so that a tenant above its rate can see why it is refused
		defer tenant.Close()
		if err := tenant.AwaitTurn(ctx); err != nil {
			return nil, err
		}
	}
	return s.ListPrefix(ctx, req.Prefix)
}

// ListPrefix is List for a caller that has been authorized.
func (s *Service) ListPrefix(ctx context.Context, prefix []byte) (*limitpb.ListResponse, error) {
	resp, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	list, rules := listOf(resp), s.current().rules
	for _, l := range list.Limits {
		if r := rules[l.Pattern]; r != nil && r.Values.Size == l.Values.Size {
			l.Usage = r.Usage
		}
	}
	responses, failures := updateCall.CallAll(ctx, s.cfg.Peers, s.cfg.Peers.Members(), &limitpb.Update{Prefix: prefix})
	var reports [][]*limitpb.Tenant
	if len(prefix) > 0 { // its limits show even if it is idle
		reports = append(reports, []*limitpb.Tenant{table{}.tenant(string(prefix))})
	}
	for _, c := range responses {
		reports = append(reports, c.Tenants)
	}
	list.Tenants = underLimits(limitpb.MergeTenants(reports...), list.Limits)
	restrict(list, string(prefix))
	for _, id := range slices.Sorted(maps.Keys(failures)) {
		list.Warnings = append(list.Warnings, fmt.Sprintf("member %q did not respond, so it is unknown whether it enforces limits", s.cfg.NameOf(id)))
	}
	return list, nil
}

// Ignored names the malformed limits, if the node leads PD.
func (s *Service) Ignored() []string { return s.stored.Load().GetIgnored() }

// Full describes the prefixes that the node knows to be full, in printable text.
func (s *Service) Full() (lines []string) {
	for pattern, r := range s.current().rules {
		for name, live := range r.Usage.GetFull() {
			lines = append(lines, fmt.Sprintf("%s holds %s, and the limit %q allows %s", name, humanize.IBytes(uint64(live)), pattern, humanize.IBytes(uint64(r.Values.Size))))
		}
	}
	slices.Sort(lines)
	return lines[:min(len(lines), fullListedMax)]
}

// Run leads the enforcement whenever the node leads PD, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	tasks := task.NewGroup()
	defer tasks.Close()
	tasks.Go(s.verifyWhileUnheard)
	for task.Sleep(ctx, interval/2) == nil {
		if leader, term := s.cfg.Leader(); leader == s.cfg.Peers.Self && s.cfg.Writable() {
			(&loop{Service: s, term: term, cleared: map[raftid.StoreID]bool{}, failures: rate.Sometimes{Interval: 10 * time.Second}}).run(ctx)
		}
	}
}

// loop is the work of one term.
type loop struct {
	*Service
	term       uint64
	demand     map[string]float64
	responders []raftid.StoreID
	cleared    map[raftid.StoreID]bool // members that are known to have no limits
	failures   rate.Sometimes

	planning sync.Mutex
	planner  planner
}

func (l *loop) run(ctx context.Context) {
	tasks := task.NewGroup()
	l.leading.Store(l)
	defer l.leading.Store(nil)
	defer l.stored.Store(nil)
	defer tasks.Close()
	tasks.Go(l.follow)
	var wakes []chan struct{}
	for in := range notDue {
		for range lanes[in].workers {
			wake := make(chan struct{}, 1)
			wakes = append(wakes, wake)
			tasks.Go(func(ctx context.Context) { l.work(ctx, in, wake) })
		}
	}
	for task.Sleep(ctx, interval) == nil {
		if leader, now := l.cfg.Leader(); leader != l.cfg.Peers.Self || now != l.term {
			return
		}
		if stored := l.stored.Load(); stored != nil && l.round(ctx, stored.Limits) {
			for _, wake := range wakes {
				task.Wake(wake)
			}
		}
	}
}

// follow reads the limits. An idle cluster is left alone, so that its groups can sleep.
func (l *loop) follow(ctx context.Context) {
	var last *pb.RangeResponse
	same := func(a, b *mvccpb.KeyValue) bool { return a.ModRevision == b.ModRevision && bytes.Equal(a.Key, b.Key) }
	for read, pause := mvcc.Revision(-1), time.Duration(0); task.Sleep(ctx, pause) == nil; pause = 2 * interval {
		if revision := l.cfg.Revision(); revision == read {
			continue
		} else if resp, err := l.read(ctx); err == nil {
			if last == nil || last.More != resp.More || !slices.EqualFunc(last.Kvs, resp.Kvs, same) {
				l.stored.Store(listOf(resp))
			}
			read, last = revision, resp
		} else if ctx.Err() == nil && l.Active() {
			l.cfg.Logger.Warn("keeping the last known limits", zap.Error(err))
		}
	}
}

// round exchanges the limits for the members' counters, and reports whether there are quotas.
func (l *loop) round(ctx context.Context, limits []*limitpb.Limit) bool {
	to, revision := l.cfg.Peers.LiveMembers(), l.cfg.Revision()
	u := &limitpb.Update{Leader: uint64(l.cfg.Peers.Self), Term: l.term, Sequence: l.sequence.Add(1), Demand: l.demand, Members: int64(cmp.Or(len(l.responders), len(to)))}
	l.planning.Lock()
	u.Limits = l.planner.setLimits(limits)
	l.planning.Unlock()
	to = slices.DeleteFunc(to, func(id raftid.StoreID) bool { return len(limits) == 0 && l.cleared[id] })
	counters, failures := updateCall.CallAll(ctx, l.cfg.Peers, to, u)
	for _, id := range to {
		l.cleared[id] = len(limits) == 0 && failures[id] == nil
	}
	responders := slices.Sorted(maps.Keys(counters))
	lost := !slices.Equal(responders, l.responders)
	l.responders, l.demand = responders, make(map[string]float64, len(l.demand))
	for _, c := range counters {
		for prefix, d := range c.Demand {
			l.demand[prefix] += d
		}
	}
	l.planning.Lock()
	defer l.planning.Unlock()
	l.planner.advance(int64(revision), slices.Collect(maps.Values(counters)), lost)
	return len(l.planner.quotas) > 0
}

func (l *loop) work(ctx context.Context, in lane, wake <-chan struct{}) {
	share := lanes[in].share
	read := func(q usage.Query) (*usagepb.Report, error) {
		q.Share = share
		return l.cfg.Scan(ctx, q)
	}
	for ctx.Err() == nil {
		l.planning.Lock()
		s, ok := l.planner.next(in)
		if l.planning.Unlock(); !ok {
			select {
			case <-wake:
			case <-ctx.Done():
			}
			continue
		}
		m, began := &measurement{sizes: map[string]int64{}}, time.Now()
		if err := s.measure(s.prefix, read, m); err != nil {
			if m = nil; ctx.Err() == nil {
				l.failures.Do(func() {
					l.cfg.Logger.Warn("failed to measure a limit's prefix", zap.String("limit", s.quota.pattern), zap.Error(err))
				})
			}
		} else if share == 0 {
			m.unpaced = time.Since(began)
		}
		l.planning.Lock()
		l.planner.finish(s, m)
		if l.planning.Unlock(); share > 0 {
			_ = task.Sleep(ctx, time.Duration(float64(scanOverhead)/share)) // the loop checks the context
		}
	}
}
