package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
)

// longTTL, in seconds, outlasts a round.
const longTTL = 3600

func leaseSuite() suite {
	return suite{anySize: true, groups: []group{
		{life: fresh, stages: []stage{{name: "keepalives", about: "CPU and latency of --rate renewals per second", measure: keepAlives}}},
		{life: fresh, once: true, stages: []stage{{name: "leases", about: "memory, latency and restart with --leases leases", measure: manyLeases}}},
		{life: fresh, stages: []stage{{name: "storm", about: "leases that expire together while clients put", measure: expiryStorm}}},
	}}
}

// grant creates the leases 1 to s.Leases, optionally with a key each. They expire in the second after due.
func (s *side) grant(ctx context.Context, due time.Time, withKeys bool) error {
	conns, err := s.dial(ctx, s.Conns)
	if err != nil {
		return err
	}
	defer bench.CloseAll(conns)
	keys, regions := s.load("put").Keys, int64(s.Regions)
	return bench.Each(ctx, 256, s.Leases, func(ctx context.Context, worker int, n int64) error {
		if worker == 0 {
			s.show(bench.Progress{Phase: "granting", Done: float64(n) / float64(s.Leases)})
		}
		c, id := conns[worker%len(conns)], n+1
		_, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: int64(time.Until(due)/time.Second) + 1})
		if err == nil && withKeys {
			key := fmt.Sprintf("%s/leased/%010d", keys.Key(n%regions*s.space/regions), id)
			_, err = c.Put(ctx, key, "v", clientv3.WithLease(clientv3.LeaseID(id)))
		}
		return err
	})
}

// percentiles are the p50 and p99 of a report's first kind.
func percentiles(name string, r *bench.Report) []value {
	l := r.Kinds[0].Latency
	return []value{{name: name + ", p50", unit: "ms", value: l.P50, failed: r.Failed()}, {name: name + ", p99", unit: "ms", value: l.P99}}
}

func keepAlives(ctx context.Context, s *side) ([]value, error) {
	if err := s.grant(ctx, time.Now().Add(longTTL*time.Second), true); err != nil {
		return nil, err
	}
	l, o := s.load("keepalive"), s.options(s.Clients, s.Duration)
	l.SharedLeases, l.Keys.Space, l.Keys.Dist.Kind, l.RangeKeys, l.TxnKeys = true, s.Leases, bench.Sequential, 1, 1
	o.Connections, o.Rate = s.Conns, s.Rate
	r, err := s.send(ctx, l, o)
	if err != nil {
		return nil, err
	}
	return append([]value{
		{name: fmt.Sprintf("keepalives of %s leases", commas(s.Leases)), unit: "/s", value: r.perSecond(), higher: true},
		{name: "server CPU per 1,000 keepalives", unit: "s", value: r.cpuMicros(r.count()) / 1000},
	}, percentiles("keepalive", r.Report)...), nil
}

func manyLeases(ctx context.Context, s *side) ([]value, error) {
	empty, err := s.usage()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := s.grant(ctx, began.Add(longTTL*time.Second), false); err != nil {
		return nil, err
	}
	values := []value{{name: fmt.Sprintf("grants of %s leases", commas(s.Leases)), unit: "/s", value: float64(s.Leases) / time.Since(began).Seconds(), higher: true}}
	if err := s.settle(ctx, s.Settle); err != nil {
		return values, err
	}
	for _, kind := range []string{"put", "lease-grant"} {
		l, o := s.load(kind), s.options(1, 0)
		l.LeaseTTL, o.Count = longTTL, min(1000, s.Leases)
		r, err := s.send(ctx, l, o)
		if err != nil {
			return values, err
		}
		values = append(values, percentiles(kind+", one client", r.Report)...)
	}
	idle, errIdle := s.idleCost(ctx, s.Duration)
	full, errFull := s.usage()
	if err := errors.Join(errIdle, errFull); err != nil {
		return values, err
	}
	values = append(values,
		value{name: "RSS without leases", unit: "MiB", value: empty.rss},
		value{name: "RSS with leases", unit: "MiB", value: full.rss},
		value{name: "idle CPU", unit: "cores", value: idle.cpu.Seconds() / s.Duration.Seconds()})
	recovery, err := s.recovery(ctx, "the first TTL", func(ctx context.Context, conns []*clientv3.Client) error {
		r, err := conns[0].TimeToLive(ctx, clientv3.LeaseID(s.Leases))
		if err == nil && r.TTL <= 0 {
			err = fmt.Errorf("lease %d was lost", s.Leases)
		}
		return err
	})
	return append(values, recovery...), err
}

// expiryStorm compares puts shortly before the leases are due with puts until their last key is deleted.
func expiryStorm(ctx context.Context, s *side) ([]value, error) {
	const baseline, lead = 5 * time.Second, 9 * time.Second
	due := time.Now().Add(20*time.Second + time.Duration(s.Leases)*time.Millisecond)
	if err := s.grant(ctx, due, true); err != nil {
		return nil, err
	}
	if left := time.Until(due); left < lead {
		return nil, fmt.Errorf("granting was too slow: the leases are due in %s", left)
	}
	conns, err := s.dial(ctx, 1)
	if err != nil {
		return nil, err
	}
	defer bench.CloseAll(conns)
	deletes := conns[0].Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut())
	o := s.options(s.Clients, baseline)
	o.Connections, o.WarmUp = s.Conns, time.Until(due)-baseline-2*time.Second
	before, err := s.send(ctx, s.load("put"), o)
	if err != nil {
		return nil, err
	}
	var late time.Duration
	o.WarmUp, o.Seed = max(time.Until(due), 0), rand.Uint64()
	during, err := s.duringPuts(ctx, o, func() error {
		var gone int64
		for r := range deletes {
			if gone += int64(len(r.Events)); gone >= s.Leases || r.Err() != nil {
				late = time.Since(due.Add(time.Second))
				return r.Err()
			}
		}
		return fmt.Errorf("the watch ended after %d of %d keys", gone, s.Leases)
	})
	if err = errors.Join(err, ctx.Err()); err != nil {
		return nil, err
	}
	return slices.Concat([]value{
		{name: fmt.Sprintf("delay of the last of %s expiries", commas(s.Leases)), unit: "s", value: late.Seconds()},
		{name: "puts before", unit: "/s", value: before.perSecond(), higher: true},
		{name: "puts during", unit: "/s", value: during.Kind("put").PerSecond, higher: true},
	}, percentiles("put before", before.Report), percentiles("put during", during)), nil
}
