package limit

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"math"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/limit/limitpb"
	"braid/cmd/internal/task"
	"braid/gateway"
	"braid/mvcc"
	"braid/router"
)

// QuotaExceeded begins the message of a refusal by a quota.
const QuotaExceeded = "braid: prefix quota exceeded"

const (
	// growthMax is what a put may add to a key under a full prefix.
	growthMax    = 1 << 10
	bytesPerUnit = 4 << 10
	// Beyond prefixesMax, the children of a pattern share one bucket, and their puts void the leader's bounds.
	prefixesMax = 16384
)

// state is what a node last heard.
type state struct {
	table
	rules   map[string]*rule // by pattern
	demand  map[string]float64
	members float64
	term    uint64
	anyFull bool
}

var noLimits = &state{}

// enforcer implements gateway.Limiter.
type enforcer struct {
	cfg    Config
	origin time.Time
	state  atomic.Pointer[state] // nil without limits

	updating sync.Mutex

	mu      sync.Mutex
	puts    map[string]*int64  // bytes by prefix, since the last update
	buckets map[string]*bucket // by prefix
	waiting int64              // units
	updated time.Duration
}

// update applies what PD's leader sent, and returns the counters since its last call.
func (e *enforcer) update(u *limitpb.Update) *limitpb.Counters {
	e.updating.Lock()
	defer e.updating.Unlock()
	old := cmp.Or(e.state.Load(), noLimits)
	s := &state{table: make(table, len(u.Limits)), rules: make(map[string]*rule, len(u.Limits)), term: u.Term, demand: u.Demand, members: float64(max(u.Members, 1))}
	c := &limitpb.Counters{Put: map[string]int64{}, Demand: map[string]float64{}, Full: map[string]int64{}}
	for _, l := range u.Limits {
		r := &rule{l, nil}
		if was := old.rules[l.Pattern]; was == nil {
			r.counters, c.Missed = &counters{}, c.Missed || l.Usage != nil
		} else if r.counters = was.counters; l.Values.Size > 0 && (l.Usage == nil || u.Term != old.term) {
			l.Usage = cmp.Or(was.Usage, l.Usage) // until the new leader has taken it over (Z6)
			maps.Copy(c.Full, was.Usage.GetFull())
		}
		s.add(r)
		s.rules[l.Pattern], s.anyFull = r, s.anyFull || len(l.Usage.GetFull()) > 0
	}
	if len(u.Limits) == 0 {
		e.state.Store(nil)
	} else {
		e.state.Store(s)
	}
	e.mu.Lock()
	puts := e.puts
	e.puts = make(map[string]*int64, len(puts))
	e.shareRatesLocked(s, c.Demand)
	e.mu.Unlock()
	for prefix, n := range puts {
		c.Put[strconv.Quote(prefix)] = *n
	}
	c.Missed = c.Missed || len(puts) >= prefixesMax
	return c
}

// shareRatesLocked gives each bucket its share, and notes its demand.
func (e *enforcer) shareRatesLocked(s *state, demand map[string]float64) {
	now := time.Since(e.origin)
	for prefix, b := range e.buckets {
		m, name := s.match([]byte(prefix)).rate, strconv.Quote(prefix)
		if m.rule == nil || len(m.prefix) != len(prefix) {
			b.rate, b.tokens = math.MaxInt64, math.MaxInt64 // releases its waiters
			delete(e.buckets, prefix)
		} else if d := b.report(now, max(now-e.updated, interval/10), float64(m.Values.Rate), s.demand[name], s.members); d > 0 {
			demand[name] = d
		} else if b.tokens >= b.rate {
			delete(e.buckets, prefix)
		}
	}
	e.updated = now
}

func (e *enforcer) Active() bool { return e.state.Load() != nil }

func (e *enforcer) Flow(ctx context.Context, key []byte, units int64) (prefix []byte, weight int64, err error) {
	s := cmp.Or(e.state.Load(), noLimits)
	m := s.match(key)
	if m.rate.rule == nil || units == 0 {
		return m.longest, m.weight, nil
	}
	// Without permission, a request may use one spare unit. It could otherwise spend another tenant's rate, or fill its queue.
	if units > 1 || !e.take(s, m.rate, units, false) {
		if err = e.cfg.Permit(ctx); err == nil && !e.take(s, m.rate, units, true) {
			err = e.wait(ctx, s, m.rate, units)
		}
	}
	return m.longest, m.weight, err
}

// take charges a request that need not wait. Only a permitted one creates a bucket.
func (e *enforcer) take(s *state, m match, units int64, permitted bool) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	b := e.buckets[string(m.prefix)]
	if b == nil && permitted {
		b = e.bucketLocked(s, m)
	}
	return b != nil && b.waiting == 0 && b.take(time.Since(e.origin), units) == 0
}

func (e *enforcer) bucketLocked(s *state, m match) *bucket {
	b := e.buckets[string(m.prefix)]
	if b == nil && len(e.buckets) >= prefixesMax {
		m.prefix = []byte(m.Pattern)
		b = e.buckets[m.Pattern]
	}
	if b == nil {
		b = &bucket{turn: make(chan struct{}, 1)}
		b.report(time.Since(e.origin), interval, float64(m.Values.Rate), s.demand[strconv.Quote(string(m.prefix))], s.members)
		b.tokens, e.buckets[string(m.prefix)] = b.rate, b
	}
	return b
}

// wait queues a request for its prefix's rate. One prefix may take a quarter of the waiting room.
func (e *enforcer) wait(ctx context.Context, s *state, m match, units int64) error {
	patience := e.cfg.RequestTimeout * 3 / 4
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2) // a write that its deadline interrupts has an unknown outcome
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	e.mu.Lock()
	b := e.bucketLocked(s, m)
	if e.waiting >= e.cfg.WaitingMax || b.waiting >= e.cfg.WaitingMax/4 {
		cancel()
	}
	b.waiting, e.waiting = b.waiting+units, e.waiting+units
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		b.waiting, e.waiting = b.waiting-units, e.waiting-units
	}()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-waiting.Done():
	}
	for m.rateWaits.Add(1); waiting.Err() == nil; {
		e.mu.Lock()
		pause := b.take(time.Since(e.origin), units)
		if e.mu.Unlock(); pause == 0 {
			return nil
		}
		_ = task.Sleep(waiting, pause) // the loop checks the context
	}
	m.rateRefusals.Add(1)
	return cmp.Or(ctx.Err(), rpctypes.ErrTooManyRequests)
}

func (e *enforcer) Check(ctx context.Context, req proto.Message) error {
	s, permitted := e.state.Load(), false
	if s == nil || !s.anyFull {
		return nil
	}
	return gateway.EachWrite(req, func(put *pb.PutRequest, _ *pb.DeleteRangeRequest) error {
		m := s.match(put.GetKey()).size
		if m.rule == nil || len(m.Usage.GetFull()) == 0 {
			return nil
		}
		live, size, growth := m.Usage.Full[strconv.Quote(string(m.prefix))], m.Values.Size, growthMax
		if live < size {
			return nil
		} else if live/2 >= size {
			growth = 0
		}
		if !permitted { // a refusal tells of the prefix and the key
			if err := e.cfg.Permit(ctx); err != nil {
				return err
			}
			permitted = true
		}
		got, err := e.cfg.Range(router.WithPermit(ctx, nil), &pb.RangeRequest{Key: put.Key, KeysOnly: len(put.Value) <= growth})
		if err != nil || len(got.Kvs) > 0 && len(put.Value) <= len(got.Kvs[0].Value)+growth {
			return err
		}
		m.quotaRefusals.Add(1)
		return status.Errorf(codes.ResourceExhausted, "%s: %q holds %s of %s", QuotaExceeded, m.prefix, humanize.IBytes(uint64(live)), humanize.IBytes(uint64(size)))
	})
}

func (e *enforcer) Done(key []byte, req, resp proto.Message) {
	s := cmp.Or(e.state.Load(), noLimits)
	first := s.match(key)
	_ = gateway.EachWrite(req, func(put *pb.PutRequest, _ *pb.DeleteRangeRequest) error { // never fails
		m := first.size
		if !bytes.Equal(put.GetKey(), key) {
			m = s.match(put.GetKey()).size
		}
		if put != nil && m.rule != nil {
			e.count(m.prefix, (&mvcc.Version{Key: put.Key, Value: put.Value}).LogicalSize())
		}
		return nil
	})
	if m := first.rate; m.rule != nil {
		if units := int64(proto.Size(resp) / bytesPerUnit); units > 0 {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.bucketLocked(s, m).chargeResponse(time.Since(e.origin), units)
		}
	}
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
