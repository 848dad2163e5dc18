package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/proc"
)

const (
	founders, nodes, replicas = 3, 6, 3
	tolerance                 = 0.15
	slowdownMax               = 3
	// settleTime without an operator counts as balanced. The scheduler pauses for less between two steps.
	settleTime = 20 * time.Second
)

type run struct {
	options
	cluster *proc.Cluster
	client  *clientv3.Client // of the founders
	misses  []error
	slow    []string // missed speed targets
}

// check logs a result. A miss fails the run at its end, so that one run gives all figures.
func (r *run) check(ok bool, format string, args ...any) {
	if log.Printf(format, args...); !ok {
		r.misses = append(r.misses, fmt.Errorf(format, args...))
	}
}

func (r *run) all(ctx context.Context, dir string) error {
	if err := r.start(ctx, dir); err != nil {
		return err
	}
	l := &load{client: r.client, keys: r.mib << 20 / fillBytes}
	if err := l.fill(ctx); err != nil {
		return err
	}
	defer l.start(ctx, r.rate)()
	if err := r.grow(ctx, l); err != nil {
		return err
	}
	balanced := time.Now()
	if err := r.stayQuiet(ctx); err != nil {
		return err
	}
	log.Printf("put p99 %v afterwards, which includes reclaiming disk space", l.p99(balanced, time.Now()))
	failed, last := l.takeFailures()
	r.check(failed == 0, "failed requests: %d (last: %v)", failed, last)
	if err := r.loseNode(ctx); err != nil {
		return err
	}
	failed, last = l.takeFailures()
	log.Printf("failed requests after the kill: %d (last: %v)", failed, last)
	return l.verify(ctx)
}

func (r *run) start(ctx context.Context, dir string) (err error) {
	r.cluster, err = proc.NewCluster(r.binary, dir, nodes, fmt.Sprint("--region-replicas=", replicas),
		fmt.Sprint("--region-split-bytes=", r.regionMiB<<20), "--store-repair-after="+r.repairAfter.String())
	if err != nil {
		return err
	}
	members := strings.Split(r.cluster.Nodes[0].InitialCluster, ",")
	for i, n := range r.cluster.Nodes {
		n.InitialCluster, n.Existing = strings.Join(members[:max(founders, i+1)], ","), i >= founders
	}
	first := proc.Cluster{Nodes: r.cluster.Nodes[:founders]}
	if err := first.Start(ctx); err != nil {
		return err
	}
	r.client, err = clientv3.New(clientv3.Config{Endpoints: first.Endpoints(), Logger: zap.NewNop()})
	return err
}

// close keeps only the logs.
func (r *run) close() (err error) {
	if r.client != nil {
		err = r.client.Close()
	}
	if r.cluster != nil {
		for _, n := range r.cluster.Nodes {
			err = errors.Join(err, n.Kill(), os.RemoveAll(n.DataDir()))
		}
	}
	return err
}

func (r *run) grow(ctx context.Context, l *load) error {
	if _, err := r.settle(ctx); err != nil {
		return err
	}
	calm := time.Now()
	if err := proc.Wait(ctx, r.baseline); err != nil {
		return err
	}
	began := time.Now()
	for _, n := range r.cluster.Nodes[founders:] {
		if err := r.join(ctx, n); err != nil {
			return fmt.Errorf("failed to add %s: %w", n.Name, err)
		}
		// Clients that stayed on the founders would earn those a smaller share of leaders.
		added := proc.Cluster{Nodes: []*proc.Node{n}}
		r.client.SetEndpoints(append(r.client.Endpoints(), added.Endpoints()...)...)
	}
	ended, err := r.settle(ctx)
	if err != nil {
		return err
	}
	before, during := l.p99(calm, began), l.p99(began, ended)
	log.Printf("balanced in %v; put p99 %v before, %v meanwhile", ended.Sub(began).Round(time.Second), before, during)
	if during > slowdownMax*before {
		r.slow = append(r.slow, fmt.Sprintf("put p99 rose from %v to %v during the moves", before, during))
	}
	st, err := r.command(ctx, "scheduler", "status")
	if err != nil {
		return err
	}
	r.checkEven("MiB", st, func(s store) float64 { return s.Bytes / (1 << 20) })
	r.checkEven("leaders", st, func(s store) float64 { return s.Leaders })
	return nil
}

// join waits out etcd's strict check, which refuses a member for five seconds after the last one connected.
func (r *run) join(ctx context.Context, n *proc.Node) error {
	if err := proc.Poll(ctx, time.Second, func() (bool, error) {
		_, err := r.client.MemberAdd(ctx, []string{n.PeerURL()})
		if errors.Is(err, rpctypes.ErrUnhealthy) {
			return false, nil
		}
		return true, err
	}); err != nil {
		return err
	}
	log.Printf("added %s", n.Name)
	return n.Start(ctx)
}

func (r *run) checkEven(what string, st output, value func(store) float64) {
	var values []float64
	var mean float64
	for _, s := range st.Stores {
		values, mean = append(values, value(s)), mean+value(s)/nodes
	}
	off := max(slices.Max(values)/mean-1, 1-slices.Min(values)/mean)
	r.check(off <= tolerance, "%s per node: %.0f, within %.1f%% of the mean", what, values, 100*off)
}

// settle waits until no operator has run for settleTime, and returns when the last one ended.
func (r *run) settle(ctx context.Context) (time.Time, error) {
	busy, logged, started := time.Now(), time.Now(), uint64(0)
	err := proc.Poll(ctx, time.Second, func() (bool, error) {
		st, err := r.command(ctx, "operator", "list")
		if err != nil {
			return false, err
		}
		if st.Started != started || len(st.Operators) > 0 {
			busy, started = time.Now(), st.Started
		}
		if time.Since(logged) >= settleTime {
			logged = time.Now()
			log.Printf("%d operators so far", started)
		}
		return time.Since(busy) >= settleTime, nil
	})
	return busy, err
}

func (r *run) stayQuiet(ctx context.Context) error {
	before, err := r.command(ctx, "operator", "list")
	if err != nil {
		return err
	}
	if err := proc.Wait(ctx, r.quiet); err != nil {
		return err
	}
	after, err := r.command(ctx, "operator", "list")
	if err == nil {
		r.check(after.Started == before.Started, "operators: %d, and %d after another %v", before.Started, after.Started, r.quiet)
	}
	return err
}

// loseNode kills the first added node, which also votes in the placement group.
func (r *run) loseNode(ctx context.Context) error {
	victim, began := r.cluster.Nodes[founders], time.Now()
	if err := victim.Kill(); err != nil {
		return err
	}
	log.Printf("killed %s", victim.Name)
	err := proc.Poll(ctx, time.Second, func() (bool, error) {
		st, err := r.command(ctx, "store", "list")
		return slices.ContainsFunc(st.Stores, func(s store) bool {
			return s.Name == victim.Name && s.Replicas == 0 && s.PDRole == ""
		}), err
	})
	if err != nil {
		return err
	}
	log.Printf("its replicas were rebuilt after %v", time.Since(began).Round(time.Second))
	list, err := r.command(ctx, "region", "list")
	for _, g := range list.Regions {
		if len(g.Peers) < replicas {
			return fmt.Errorf("region %d has %d replicas", g.ID, len(g.Peers))
		}
	}
	return err
}
