package limit

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/gateway"
	"braid/gateway/admission"
	"braid/mvcc"
)

// prefixesMax bounds the prefixes that one round reports. Further puts void the leader's bounds.
const prefixesMax = 16384

// state is what a node last heard. It does not change.
type state struct {
	table
	rules   map[string]*rule   // by pattern
	demand  map[string]float64 // of all members, by tenant
	members float64
	term    uint64
	anyFull bool
}

var noLimits = &state{}

// enforcer implements gateway.Limiter and gateway.Rater. The gateway makes requests wait for rates.
type enforcer struct {
	cfg    Config
	origin time.Time
	state  atomic.Pointer[state] // nil without limits

	updating sync.Mutex
	// These are guarded by updating.
	newest   struct{ term, sequence uint64 } // of the updates
	demand   map[string]float64              // as last reported, by tenant
	reshared time.Duration

	mu       sync.Mutex
	puts     map[string]*int64 // bytes by prefix, since the last update
	activity activity
}

var _ gateway.Rater = (*enforcer)(nil)

func (e *enforcer) current() *state { return cmp.Or(e.state.Load(), noLimits) }

// update applies what PD's leader sent, and returns the counters since its last call. It returns nil for an update
// that a later one has overtaken, as happens when the node was paused.
func (e *enforcer) update(u *limitpb.Update) *limitpb.Counters {
	e.updating.Lock()
	defer e.updating.Unlock()
	if cmp.Or(cmp.Compare(u.Term, e.newest.term), cmp.Compare(u.Sequence, e.newest.sequence)) < 0 {
		return nil
	}
	e.newest.term, e.newest.sequence = u.Term, u.Sequence

	c := &limitpb.Counters{Put: map[string]int64{}, Demand: map[string]float64{}, Full: map[string]int64{}, Base: map[string]int64{}}
	old := e.current()
	for _, l := range u.Limits {
		was := old.rules[l.Pattern]
		if was == nil {
			c.Missed = c.Missed || l.Usage != nil
		} else if l.Values.Size > 0 && (l.Usage == nil || u.Term != old.term) {
			l.Usage = cmp.Or(was.Usage, l.Usage) // until the new leader has taken it over (Z6)
			maps.Copy(c.Full, was.Usage.GetFull())
			maps.Copy(c.Base, was.Usage.GetBase())
		}
	}
	e.installLocked(u)
	for tenant, demand := range e.demand {
		c.Demand[strconv.Quote(tenant)] = demand
	}

	e.mu.Lock()
	puts := e.puts
	e.puts = make(map[string]*int64, len(puts))
	e.mu.Unlock()
	for prefix, n := range puts {
		c.Put[strconv.Quote(prefix)] = *n
	}
	c.Missed = c.Missed || len(puts) >= prefixesMax
	return c
}

// installLocked makes an update the node's state.
func (e *enforcer) installLocked(u *limitpb.Update) {
	old := e.current()
	s := &state{
		table: make(table, len(u.Limits)), rules: make(map[string]*rule, len(u.Limits)), demand: make(map[string]float64, len(u.Demand)),
		term: u.Term, members: float64(max(u.Members, 1)),
	}
	for _, l := range u.Limits {
		r := &rule{Limit: l, counters: &counters{}}
		if was := old.rules[l.Pattern]; was != nil {
			r.counters = was.counters
		}
		s.add(r)
		s.rules[l.Pattern] = r
		s.anyFull = s.anyFull || len(l.Usage.GetFull()) > 0
	}
	for name, demand := range u.Demand {
		if tenant, err := strconv.Unquote(name); err == nil {
			s.demand[tenant] = demand
		}
	}
	if len(u.Limits) == 0 {
		e.state.Store(nil)
	} else {
		e.state.Store(s)
	}
	e.reshareLocked(s)
}

// reshareLocked gives the gateway its share of each tenant's rate, and takes its use since the last call.
func (e *enforcer) reshareLocked(s *state) {
	now, gate := time.Since(e.origin), e.cfg.Gate()
	period := max(now-e.reshared, interval/10) // updates can arrive together
	uses := gate.TakeUse()
	shares, demands := make(map[string]float64, len(uses)), map[string]float64{}
	for _, u := range uses {
		m := s.match([]byte(u.Tenant)).rate
		if m.rule == nil || len(m.prefix) != len(u.Tenant) {
			shares[u.Tenant] = 0
			continue
		}
		rate := float64(m.Values.Rate)
		shares[u.Tenant] = shareOf(rate, e.demand[u.Tenant], s.demand[u.Tenant], s.members)
		if demand := demandOf(u, period, rate); demand > 0 {
			demands[u.Tenant] = demand
		}
		m.rateWaits.Add(u.Waited)
		m.rateRefusals.Add(u.Refused)
	}
	gate.SetShares(shares)
	e.demand, e.reshared = demands, now

	e.mu.Lock()
	defer e.mu.Unlock()
	e.activity.advance(now, uses)
}

func (e *enforcer) Active() bool { return e.state.Load() != nil }

func (e *enforcer) Permit(ctx context.Context) error { return e.cfg.Permit(ctx) }

func (e *enforcer) Flow(key []byte) (prefix []byte, weight int64) {
	m := e.current().match(key)
	return m.longest, m.weight
}

func (e *enforcer) Rate(key []byte) (admission.Charge, bool) {
	s := e.current()
	m := s.match(key)
	if m.rate.rule == nil {
		return admission.Charge{}, false
	}
	tenant := m.rate.prefix
	flow := m.longest
	if len(flow) == len(tenant) {
		rest := key[len(tenant):min(len(key), prefixMax)]
		flow = key[:len(tenant)+bytes.IndexByte(rest, '/')+1] // keys without a further slash share the tenant's
	}
	return admission.Charge{
		Tenant: tenant, Flow: flow, Pattern: m.rate.Pattern, Weight: m.weight,
		Share: shareOf(float64(m.rate.Values.Rate), 0, s.demand[string(tenant)], s.members),
	}, true
}

func (e *enforcer) Done(_ []byte, req, _ proto.Message) {
	s := e.current()
	_ = gateway.EachWrite(req, func(put *pb.PutRequest, _ *pb.DeleteRangeRequest) error { // never fails
		if m := s.match(put.GetKey()).size; m.rule != nil {
			e.count(m.prefix, (&mvcc.Version{Key: put.Key, Value: put.Value}).LogicalSize())
		}
		return nil
	})
}

func (e *enforcer) count(prefix []byte, size int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := e.puts[string(prefix)]; n != nil {
		*n += size
	} else if len(e.puts) < prefixesMax {
		e.puts[string(prefix)] = new(size)
	}
}
