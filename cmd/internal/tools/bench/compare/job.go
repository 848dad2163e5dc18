package compare

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
)

// load is a load of one kind over all keys.
func (s *side) load(kind string) bench.Load {
	l := bench.Load{Mix: []bench.Share{one(kind)}, Keys: bench.Keys{Space: s.space, Size: 16}, ValueSize: s.ValueSize}
	l.Defaults()
	return l
}

func one(kind string) bench.Share { return bench.Share{Kind: kind, Weight: 1} }

// options spread clients evenly over the nodes, about ten to a connection.
func (s *servers) options(clients int, d time.Duration) bench.Options {
	return bench.Options{Clients: clients, Connections: max(clients/10/s.nodes, 1) * s.nodes, WarmUp: d / 3, Duration: d, Timeout: 10 * time.Second, Seed: rand.Uint64()}
}

// result is a report with what the servers used meanwhile.
type result struct {
	*bench.Report
	cost
}

func (s *side) send(ctx context.Context, l bench.Load, o bench.Options) (*result, error) {
	return s.sendTo(ctx, s.target(), l, o)
}

func (s *side) sendTo(ctx context.Context, target bench.Target, l bench.Load, o bench.Options) (*result, error) {
	var before, after usage
	rep, err := bench.Run(ctx, target, l, o, bench.Observer{
		Progress: s.show,
		Begin:    func() (err error) { before, err = s.usage(); return err },
		End:      func() (err error) { after, err = s.usage(); return err },
	})
	if err := cmp.Or(ctx.Err(), err); err != nil { // half a round is no round
		return nil, err
	}
	if rep.Failed() > 0 {
		s.note(fmt.Sprintf("%s: errors: %v", l.Name, rep.Errors))
	}
	return &result{rep, after.since(before)}, nil
}

// count is the number of successful requests.
func (r *result) count() (n int64) {
	for _, k := range r.Kinds {
		if k.Kind != "watch event" {
			n += k.Count
		}
	}
	return n
}

func (r *result) perSecond() float64 { return float64(r.count()) / r.Seconds }

// cpuMicros is the servers' CPU time for each of n, or 0 without any.
func (r *result) cpuMicros(n int64) float64 {
	if n == 0 {
		return 0
	}
	return 1e6 * r.cpu.Seconds() / float64(n)
}

// job is a closed-loop load of a fixed size. With a fixed time instead, a faster system would store more, and leave
// more background work to the next measurement.
type job struct {
	target  bench.Target
	load    bench.Load
	clients int
	// warmUp requests are sent first and not measured.
	requests, warmUp int64
}

// job sizes a load by the number of keys, so that small stores take little time.
func (s *side) job(l bench.Load, clients int, requestsPerKey float64) job {
	requests := max(int64(requestsPerKey*float64(s.space)), 2*int64(clients))
	return job{target: s.target(), load: l, clients: clients, requests: requests, warmUp: requests / 10}
}

// complete measures a job from one idle moment to the next. The servers' CPU time includes the work that they defer.
func (s *side) complete(ctx context.Context, j job) (r *result, err error) {
	if j.warmUp > 0 {
		if _, err := s.sendRequests(ctx, j, j.warmUp); err != nil {
			return nil, err
		}
	}
	err = undisturbed(s.note, func() (float64, error) {
		if err := s.settle(ctx, s.Settle); err != nil {
			return 0, err
		}
		r, err = s.sendRequests(ctx, j, j.requests)
		if err != nil {
			return 0, err
		}
		deferred, err := s.costOf(func() error { return s.settle(ctx, s.Settle) })
		r.cpu += deferred.cpu
		return r.stolen, err
	})
	return r, err
}

// atEachNode sends a job to each node in turn, so that the result does not depend on which one leads. The rate is that
// of all requests together; a mean of the nodes' rates would favour the fastest.
func (s *side) atEachNode(ctx context.Context, j job, section, name string) (v value, err error) {
	endpoints := j.target.Endpoints
	err = undisturbed(s.note, func() (float64, error) {
		if err := s.settle(ctx, s.Settle); err != nil {
			return 0, err
		}
		v = value{section: section, name: name, unit: "/s", higher: true}
		var count, seconds, stolenSeconds float64
		var medians []string
		for i := range endpoints {
			j.target.Endpoints = endpoints[i : i+1]
			if _, err := s.sendRequests(ctx, j, max(j.warmUp, 1)); err != nil {
				return 0, err
			}
			r, err := s.sendRequests(ctx, j, j.requests)
			if err != nil {
				return 0, err
			}
			count, seconds, v.failed = count+float64(r.count()), seconds+r.Seconds, v.failed+r.Failed()
			stolenSeconds += r.stolen * r.Seconds
			v.reads = deviceReads{v.reads.bytes + r.reads.bytes, v.reads.took + r.reads.took}
			medians = append(medians, fmt.Sprintf("%.2f", r.Kinds[0].Latency.P50))
		}
		if count == 0 {
			return 0, fmt.Errorf("%s: all %d requests failed", name, v.failed)
		}
		v.value = count / seconds
		s.note(fmt.Sprintf("%s: p50 by node %s ms", name, strings.Join(medians, ", ")))
		return stolenSeconds / seconds, nil
	})
	return v, err
}

func (s *side) sendRequests(ctx context.Context, j job, count int64) (*result, error) {
	o := s.options(j.clients, 0)
	o.Count = count
	return s.sendTo(ctx, j.target, j.load, o)
}
