// Package usage measures the size and the traffic of key prefixes; see docs/design/usage.md.
package usage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/keyset"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/usage/usagepb"
	"braid/gateway"
	"braid/internal/background"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// TopMax bounds the children that a report lists.
const TopMax = 10000

// ObserveMax bounds how long a scan counts requests, which costs each of them some CPU.
const ObserveMax = time.Minute

// PagePath is where the status page asks for a scan. Unlike its other routes, it reads keys.
const PagePath = "/status/usage"

const callTimeout, retryPause, progressEvery = 3 * time.Second, 50 * time.Millisecond, 500 * time.Millisecond

var pageCall = peercall.Method[*usagepb.PageRequest, *usagepb.Page]{
	ID: rpcid.UsagePage, Timeout: callTimeout, Limit: &peercall.Limit{Name: "usage", Max: 64},
	Request: peercall.Proto[usagepb.PageRequest](), Response: peercall.Proto[usagepb.Page](),
}

// Replica is a local replica of a region.
type Replica interface {
	AwaitCut(context.Context, pdpb.Cut) error
	Owns(mvcc.Span) bool
}

// Config is what a Service needs from its node.
type Config struct {
	Peers     *peercall.Endpoint
	NameOf    func(raftid.StoreID) string
	ReadPoint func(context.Context) (pdpb.ReadPoint, error)
	Regions   func() []pdpb.Descriptor // in key order
	Replica   func(pdpb.RegionID) (Replica, bool)
	Sizes     func(_ mvcc.Span, from mvcc.Revision, newestOnly bool, fn func(v *mvcc.Version, size int64, live bool) bool) error
	// Patience is how long a range may fail before it counts as missing.
	Patience time.Duration
	// PermitScan is gateway.Server.PermitScan.
	PermitScan func(ctx context.Context, prefix []byte) (*gateway.Scan, error)
	Budget     *background.Budget // optional
}

// Service is safe for concurrent use.
type Service struct {
	usagepb.UnimplementedUsageServer
	meter
	cfg     Config
	reading sync.Mutex
}

// New registers the handlers for peers.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, meter: meter{watchers: map[*usagepb.Request]rates{}}}
	pageCall.Handle(cfg.Peers, s.page)
	trafficCall.Handle(cfg.Peers, s.watch)
	return s
}

// Query asks for the Top children of a prefix in an Order. They end at the Depth-th slash after it.
type Query struct {
	Prefix     []byte
	Exclude    [][]byte // sorted, disjoint and longer prefixes within Prefix, whose keys are not read
	Depth, Top int
	Order      usagepb.Order // REQUESTS and UNITS need Rates
	LiveOnly   bool          // ignore history
	Rates      bool          // also observe requests, which takes Observe
	Observe    time.Duration // rounded up to whole seconds, and at least one
	Pacer      Pacer         // optional
	// Share, unless zero, is the part of one core that all stores together spend on the scan.
	Share    float64
	Progress func(*usagepb.Report) // optional; the report is valid during the call
}

// Check rejects a query that is out of bounds.
func (q Query) Check() error {
	if q.Depth < 0 || q.Top < 0 || q.Top > TopMax {
		return fmt.Errorf("depth must not be negative, and top must be from 0 to %d", TopMax)
	}
	if q.Observe < 0 || q.Observe > ObserveMax {
		return fmt.Errorf("the time to observe must be from 0 to %v", ObserveMax)
	}
	if usagepb.Order_name[int32(q.Order)] == "" {
		return fmt.Errorf("unknown order %d", q.Order)
	}
	return nil
}

// Measure implements usagepb.UsageServer.
func (s *Service) Measure(req *usagepb.Request, stream grpc.ServerStreamingServer[usagepb.Report]) error {
	q := Query{Prefix: req.Prefix, Depth: int(req.Depth), Top: int(req.Top), Order: req.Order, LiveOnly: req.LiveOnly, Rates: true}
	q.Observe = time.Duration(min(req.ObserveSeconds, math.MaxInt32)) * time.Second
	if err := q.Check(); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	tenant, err := s.cfg.PermitScan(stream.Context(), q.Prefix)
	if err != nil {
		return err
	}
	if tenant != nil {
		defer tenant.Close()
		q.Pacer = tenant
	}
	q.Progress = func(r *usagepb.Report) { _ = stream.Send(r) } // a failure ends the stream's context
	r, err := s.Scan(stream.Context(), q)
	if code := status.Code(err); code == codes.PermissionDenied || code == codes.ResourceExhausted { // of the Pacer
		return err
	} else if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return stream.Send(r)
}

// scan is the state that the workers of one Scan share.
type scan struct {
	*Service
	Query
	query *usagepb.Request
	cut   pdpb.Cut

	mu       sync.Mutex
	report   *usagepb.Report
	progress usagepb.Progress
	told     time.Time
	busy     map[raftid.StoreID]int
	avoid    map[raftid.StoreID]time.Time // until when, after a failure
}

// Scan includes every write that was acknowledged before it began, but is not a snapshot. A range that no replica
// serves is no error: the report lists it as missing.
func (s *Service) Scan(ctx context.Context, q Query) (*usagepb.Report, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	c := &scan{Service: s, Query: q, busy: map[raftid.StoreID]int{}, avoid: map[raftid.StoreID]time.Time{}}
	if err := c.awaitTurn(ctx); err != nil {
		return nil, err
	}
	c.charge(nil)
	waiting, cancel := context.WithTimeout(ctx, s.cfg.Patience)
	defer cancel()
	point, err := s.cfg.ReadPoint(waiting)
	if err != nil {
		return nil, fmt.Errorf("measuring usage needs a quorum: %w", err)
	}
	req := &usagepb.Request{Prefix: q.Prefix, Depth: int64(q.Depth), Top: int64(q.Top), Order: q.Order, LiveOnly: q.LiveOnly}
	byTraffic := q.Order == usagepb.Order_REQUESTS || q.Order == usagepb.Order_UNITS
	if byTraffic {
		req.Order = usagepb.Order_REQUESTS
	}
	spans := divide(q, s.cfg.Regions())
	c.query, c.cut, c.progress.Regions = req, point.Cut, int64(len(spans))
	c.report = &usagepb.Report{Rest: &usagepb.Row{}, Order: q.Order}
	r, edges, seen := c.report, make([][]*usagepb.Row, len(spans)), rates{}
	var observer sync.WaitGroup
	defer observer.Wait()
	workers, working := errgroup.WithContext(ctx)
	if q.Rates && byTraffic {
		// The stores can keep the sizes of the busy children apart only if they know their names.
		c.observe(ctx, seen)
		req.Busy = seen.busiest(q.Top, q.Order)
	} else if q.Rates {
		observing, stop := context.WithCancel(ctx)
		defer stop()
		observer.Go(func() { c.observe(observing, seen) })
	}
	workers.SetLimit(1)
	if q.Share == 0 && q.Pacer == nil {
		workers.SetLimit(max(len(s.cfg.Peers.LiveMembers()), 1))
	}
	for i, span := range spans {
		workers.Go(func() (err error) { edges[i], err = c.walk(working, span); return err })
	}
	if err := workers.Wait(); err != nil {
		return nil, err
	}
	observer.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	rank(r, req, extend(nil, r, req, slices.Concat(edges...)...)...)
	if byTraffic && r.Order == q.Order && len(r.Missing) == 0 { // otherwise their sizes may only be unknown
		listAbsent(r, req)
	}
	seen.addTo(r, req)
	if byTraffic {
		slices.SortStableFunc(r.Children, busiestFirst(q.Order))
	}
	r.Total = add(&usagepb.Row{Prefix: q.Prefix}, r.Rest)
	for _, child := range r.Children {
		_, child.SingleKey = childOf(req, child.Prefix)
		add(r.Total, child)
	}
	slices.SortFunc(r.Missing, func(a, b *usagepb.Range) int { return bytes.Compare(a.Start, b.Start) })
	return r, nil
}

// divide cuts a query's keys at the regions' boundaries. The spans cover them whatever the directory says.
func divide(q Query, regions []pdpb.Descriptor) (spans []mvcc.Span) {
	cut := func(span mvcc.Span) {
		for i := regionAfter(regions, span.Start); i < len(regions) && span.Contains(regions[i].Span.Start); i++ {
			at := regions[i].Span.Start
			spans, span.Start = append(spans, mvcc.Span{Start: span.Start, End: at}), at
		}
		if !span.Empty() {
			spans = append(spans, span)
		}
	}
	rest := keyset.Under(q.Prefix)
	for _, excluded := range q.Exclude {
		cut(mvcc.Span{Start: rest.Start, End: excluded})
		rest.Start = keyset.Under(excluded).End
		if rest.Start == nil {
			return spans
		}
	}
	cut(rest)
	return spans
}

// regionAfter returns the index of the first region that starts after a key.
func regionAfter(regions []pdpb.Descriptor, key []byte) int {
	return sort.Search(len(regions), func(i int) bool { return bytes.Compare(regions[i].Span.Start, key) > 0 })
}

// walk reads a span page by page. It finds the region anew for each, so that splits, merges and moves do no harm.
func (c *scan) walk(ctx context.Context, span mvcc.Span) (edges []*usagepb.Row, _ error) {
	from, failures, progressed := int64(0), 0, time.Now()
	for more := true; more; {
		asked := time.Now()
		if err := c.awaitTurn(ctx); err != nil {
			return nil, err
		}
		progressed = progressed.Add(time.Since(asked)) // a wait for the rate is no failure of the range
		regions, d := c.cfg.Regions(), pdpb.Descriptor{}
		if i := regionAfter(regions, span.Start); i > 0 {
			d = regions[i-1]
		}
		end, pause := span.Intersect(d.Span).End, time.Duration(0)
		p, err := c.fetch(ctx, d.Peers, &usagepb.PageRequest{Query: c.query, Region: uint64(d.ID), Cut: uint64(c.cut), Start: span.Start, End: end, From: from})
		c.charge(p)
		c.mu.Lock()
		r := c.report
		if failures++; err == nil {
			edges = extend(edges, r, c.query, p.Edges...)
			rank(r, c.query, p.Inner.Children...)
			add(r.Rest, p.Inner.Rest)
			if p.Inner.Order != c.query.Order {
				r.Order = usagepb.Order_SIZE
			}
			r.DirectBytes += p.Inner.DirectBytes
			c.progress.HeldBack = p.HeldBack
			r.RestChildren, c.progress.Keys = r.RestChildren+p.Inner.RestChildren, c.progress.Keys+p.Keys
			if c.Share > 0 {
				pause = time.Duration(float64(p.Nanoseconds) * (1/c.Share - 1))
			}
		} else if failures < len(d.Peers) || len(r.Missing) == 0 && time.Since(progressed) < c.cfg.Patience {
			pause = retryPause // once a range is missing, the others get one attempt for each replica
		} else {
			p, r.Missing = &usagepb.Page{}, append(r.Missing, &usagepb.Range{Start: span.Start, End: end, Error: strings.ToValidUTF8(err.Error(), "?")})
		}
		if p != nil {
			if span.Start, from, failures, progressed = p.NextKey, p.NextRevision, 0, time.Now().Add(pause); p.NextKey == nil {
				span.Start = end
			}
			if more = span.Start != nil && !span.Empty(); !more {
				c.progress.RegionsDone++
			}
		}
		c.mu.Unlock()
		c.reportProgress()
		if err := task.Sleep(ctx, pause); err != nil {
			return nil, err
		}
	}
	return edges, nil
}

// fetch asks the least busy replica among those that are up and have not failed lately.
func (c *scan) fetch(ctx context.Context, peers []pdpb.Peer, req *usagepb.PageRequest) (*usagepb.Page, error) {
	if peers = slices.DeleteFunc(slices.Clone(peers), func(p pdpb.Peer) bool { return !c.cfg.Peers.Alive(p.Store) }); len(peers) == 0 {
		return nil, errors.New("no replica is up")
	}
	c.mu.Lock()
	now := time.Now()
	to := slices.MinFunc(peers, func(a, b pdpb.Peer) int {
		return cmp.Or(cmp.Compare(max(c.avoid[a.Store].Sub(now), 0), max(c.avoid[b.Store].Sub(now), 0)), c.busy[a.Store]-c.busy[b.Store])
	}).Store
	c.busy[to]++
	c.mu.Unlock()
	p, err := pageCall.Call(ctx, c.cfg.Peers, to, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.busy[to]--; err == nil {
		return p, nil
	}
	c.avoid[to] = time.Now().Add(2 * c.cfg.Patience)
	return nil, fmt.Errorf("member %s: %w", c.cfg.NameOf(to), err)
}
