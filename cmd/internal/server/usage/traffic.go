package usage

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/internal/rpcid"
)

// A gateway observes requests for this long. It tells so many children apart; the others count only for the total.
const observation, observedMax = time.Second, 2048

var trafficCall = peercall.Method[*usagepb.Request, *usagepb.Report]{
	ID: rpcid.UsageTraffic, Timeout: observation + callTimeout, Limit: &peercall.Limit{Name: "traffic", Max: 16},
	Request: peercall.Proto[usagepb.Request](), Response: peercall.Proto[usagepb.Report](),
}

// rates holds requests by child. The empty name, which no key has, holds the excess.
type rates map[string]*usagepb.Row

func (t rates) add(r *usagepb.Row) {
	if sum := t[string(r.Prefix)]; sum != nil {
		add(sum, r)
	} else {
		t[string(r.Prefix)] = clone(r)
	}
}

// addWithin is add, but counts a new child as excess once there are so many. It may change the row's name.
func (t rates) addWithin(r *usagepb.Row, children int) {
	if len(t) >= children && t[string(r.Prefix)] == nil {
		r.Prefix = nil
	}
	t.add(r)
}

// divide turns sums into averages.
func (t rates) divide(by float64) {
	for _, r := range t {
		r.Reads, r.Writes, r.WaitSeconds, r.Units = r.Reads/by, r.Writes/by, r.WaitSeconds/by, r.Units/by
	}
}

// summedMax bounds the children that a scan tells apart, over all gateways and seconds.
const summedMax = 32 * observedMax

// busyMax bounds the names that every page request of a scan by requests carries.
const busyMax = 1000

// busiestFirst compares children by their units if that is the order, and otherwise by their requests.
func busiestFirst(order usagepb.Order) func(a, b *usagepb.Row) int {
	if order == usagepb.Order_UNITS {
		return func(a, b *usagepb.Row) int { return cmp.Compare(b.Units, a.Units) }
	}
	return func(a, b *usagepb.Row) int { return cmp.Compare(b.Reads+b.Writes, a.Reads+a.Writes) }
}

// busiest returns the sorted names of at most top children with the most traffic.
func (t rates) busiest(top int, order usagepb.Order) (names [][]byte) {
	rows := slices.DeleteFunc(slices.Collect(maps.Values(t)), func(r *usagepb.Row) bool { return len(r.Prefix) == 0 })
	byTraffic := busiestFirst(order)
	slices.SortFunc(rows, func(a, b *usagepb.Row) int { return cmp.Or(byTraffic(a, b), bytes.Compare(a.Prefix, b.Prefix)) })
	for _, r := range rows[:min(len(rows), top, busyMax)] {
		names = append(names, r.Prefix)
	}
	slices.SortFunc(names, bytes.Compare)
	return names
}

// listAbsent adds the busy children that have no keys, and so were not found by the scan.
func listAbsent(report *usagepb.Report, q *usagepb.Request) {
	found := map[string]bool{}
	for _, child := range report.Children {
		found[string(child.Prefix)] = true
	}
	for _, name := range q.Busy {
		if !found[string(name)] {
			rank(report, q, &usagepb.Row{Prefix: name})
		}
	}
}

// meter counts a gateway's requests while a scan asks for them.
type meter struct {
	active   atomic.Bool
	mu       sync.Mutex
	watchers map[*usagepb.Request]rates
}

// Observe counts a request by its first key. waited is its time in the gateway's queue.
func (m *meter) Observe(key []byte, write bool, waited time.Duration) {
	if !m.active.Load() || len(key) == 0 {
		return
	}
	r := usagepb.Row{Reads: 1, WaitSeconds: waited.Seconds()}
	if write {
		r.Reads, r.Writes = 0, 1
	}
	m.count(key, &r)
}

// Observing implements gateway.UnitMeter.
func (m *meter) Observing() bool { return m.active.Load() }

// ObserveUnits implements gateway.UnitMeter.
func (m *meter) ObserveUnits(key []byte, units int64) {
	if len(key) > 0 {
		m.count(key, &usagepb.Row{Units: float64(units)})
	}
}

func (m *meter) count(key []byte, r *usagepb.Row) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for q, t := range m.watchers {
		if bytes.HasPrefix(key, q.Prefix) {
			r.Prefix, _ = childOf(q, key)
			t.addWithin(r, observedMax)
		}
	}
}

func (m *meter) watch(ctx context.Context, q *usagepb.Request) (*usagepb.Report, error) {
	t, began := rates{}, time.Now()
	m.mu.Lock()
	m.watchers[q] = t
	m.active.Store(true)
	m.mu.Unlock()
	err := task.Sleep(ctx, observation)
	m.mu.Lock()
	delete(m.watchers, q)
	m.active.Store(len(m.watchers) > 0)
	m.mu.Unlock()
	t.divide(time.Since(began).Seconds())
	return &usagepb.Report{Children: slices.Collect(maps.Values(t)), HasUnits: true}, err
}

// observe sums the rates of all gateways, a second at a time. It names the members that missed any in the report.
func (c *scan) observe(ctx context.Context, sum rates) {
	rounds := max(int((c.Query.Observe+observation-1)/observation), 1)
	unobserved, hasUnits := map[string]bool{}, true
	for i := 0; i < rounds && ctx.Err() == nil; i++ {
		if i > 0 {
			c.reportProgress()
		}
		reports, failures := trafficCall.CallAll(ctx, c.cfg.Peers, c.cfg.Peers.Members(), c.query)
		for _, report := range reports {
			hasUnits = hasUnits && report.HasUnits
			for _, r := range report.Children {
				sum.addWithin(r, summedMax)
			}
		}
		for id := range failures {
			unobserved[c.cfg.NameOf(id)] = true
		}
	}
	sum.divide(float64(rounds))
	c.report.Unobserved, c.report.HasUnits = slices.Sorted(maps.Keys(unobserved)), hasUnits
}

func (t rates) addTo(report *usagepb.Report, q *usagepb.Request) {
	for name, r := range t {
		if name != "" && r.Reads+r.Writes > report.Busiest.GetReads()+report.Busiest.GetWrites() {
			report.Busiest = r
			_, r.SingleKey = childOf(q, r.Prefix)
		}
	}
	for _, child := range report.Children {
		if r := t[string(child.Prefix)]; r != nil {
			add(child, r)
			delete(t, string(child.Prefix))
		}
	}
	for _, r := range t {
		add(report.Rest, r)
	}
}
