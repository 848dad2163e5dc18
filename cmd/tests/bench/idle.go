package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// idleRegionsMax keeps the split keys within the 128 KiB that Linux allows one argument.
const idleRegionsMax = 20_000

// measureIdle writes to every region of a cluster once, waits, and measures what the cluster costs while nobody
// uses it. It does so again after killing the node with most leaders, and after restarting it.
func measureIdle(ctx context.Context, o options, p program) (text string, err error) {
	if o.regions < 2 || o.regions > idleRegionsMax {
		return "", fmt.Errorf("-regions must be between 2 and %d", idleRegionsMax)
	}
	keys := make([]string, o.regions)
	for i := range keys {
		keys[i] = fmt.Sprintf("%05d", i)
	}
	p.args = append([]string{"--region-split-keys=" + strings.Join(keys[1:], ",")}, o.nodeFlags...)
	cluster, stop, err := startCluster(ctx, o, p, o.nodes)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, stop()) }()
	var out strings.Builder
	fmt.Fprintf(&out, "%d nodes, %d regions. Each row covers %s, starting %s after a write to every region.\n\n", o.nodes, o.regions, o.duration, o.settle)
	out.WriteString("| | writing took | replicas | Raft messages | syncs | CPU of all nodes | RSS of all nodes |\n|---|---|---|---|---|---|---|\n")
	phase := func(name string) error {
		running := &proc.Cluster{}
		for _, n := range cluster.Nodes {
			if n.Running() {
				running.Nodes = append(running.Nodes, n)
			}
		}
		cells, err := idleRow(ctx, o, p, running, keys)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		fmt.Fprintf(os.Stderr, "%s: %s\n", name, cells)
		fmt.Fprintf(&out, "| %s | %s |\n", name, cells)
		return nil
	}
	if err := phase("all nodes up"); err != nil || o.nodes < 3 {
		return out.String(), err
	}
	victim, most := cluster.Nodes[0], 0.0
	for _, n := range cluster.Nodes {
		if led, err := metric(ctx, n.Client, "braid_region_leaders"); err != nil {
			return "", err
		} else if led > most {
			victim, most = n, led
		}
	}
	if err := victim.Kill(); err != nil {
		return "", err
	}
	if err := phase("one node down"); err != nil {
		return "", err
	}
	if err := victim.Start(ctx); err != nil {
		return "", err
	}
	err = phase("after its return")
	return out.String(), err
}

func idleRow(ctx context.Context, o options, p program, c *proc.Cluster, keys []string) (cells string, err error) {
	const writers = 64
	conns, closeAll, err := dial(c, len(c.Nodes))
	if err != nil {
		return "", err
	}
	f, began := &filler{conns: conns}, time.Now()
	err = inParallel(ctx, writers, func(ctx context.Context, client int) (err error) {
		for i := client; i < len(keys) && err == nil; i += writers {
			_, _, err = f.do(ctx, client, clientv3.OpPut(keys[i], "v"))
		}
		return err
	})
	closeAll()
	if err != nil {
		return "", err
	}
	writing := time.Since(began)
	var samples [2]struct {
		usage
		at               time.Time
		messages, groups float64
		rss              int64
	}
	for i, wait := range []time.Duration{o.settle, o.duration} {
		if err := proc.Wait(ctx, wait); err != nil {
			return "", err
		}
		s := &samples[i]
		s.at = time.Now()
		if s.usage, err = used(ctx, c, p); err != nil {
			return "", err
		}
		for _, n := range c.Nodes {
			messages, errMessages := metric(ctx, n.Client, "braid_raftstore_messages_sent_total")
			groups, errGroups := metric(ctx, n.Client, "braid_raftstore_groups")
			rss, errRSS := n.RSS()
			if err := errors.Join(errMessages, errGroups, errRSS); err != nil {
				return "", err
			}
			s.messages, s.groups, s.rss = s.messages+messages, s.groups+groups, s.rss+rss
		}
	}
	a, b := &samples[0], &samples[1]
	return fmt.Sprintf("%.1f s | %.0f | %.0f | %.0f | %.1f %% of a core | %d MiB", writing.Seconds(), b.groups, b.messages-a.messages,
		b.syncs-a.syncs, 100*(b.cpu-a.cpu).Seconds()/b.at.Sub(a.at).Seconds(), b.rss/mib), nil
}
