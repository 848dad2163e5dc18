// Package doctor tests braid doctor, the alert rules, the dashboard and the status page against real processes.
package doctor

import (
	"context"
	"flag"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const patience = 3 * time.Minute

var bounds = tc.Bounds{Timeout: patience, Interval: 250 * time.Millisecond}

var enable = flag.Bool("enable", false, "run these tests, which need root or a browser")

type cluster struct {
	*tc.Cluster
	volumes []*proc.Volume
	client  *clientv3.Client // of the first node
}

// newCluster prepares nodes without starting them. Commands go to the first.
func newCluster(t *testing.T, size int, args ...string) *cluster {
	if !*enable {
		t.Skip("run by make doctor, make monitoring and make status-page")
	}
	c := &cluster{Cluster: tc.New(t, bounds, tc.Braid(t), size, args...)}
	c.Flags = []string{"--endpoints=" + c.Nodes[0].Endpoint()}
	return c
}

// onVolumes gives each node a file system, so that findings do not depend on the machine's disk.
func (c *cluster) onVolumes() *cluster {
	c.volumes = tc.Value(c.Mount(volumeBytes, c.Nodes...))(c.T)
	return c
}

// inZones gives the nodes their zones, in order.
func (c *cluster) inZones(zones ...string) *cluster {
	for i, n := range c.Nodes {
		n.Args = append(slices.Clip(n.Args), "--zone="+zones[i])
	}
	return c
}

func (c *cluster) start() *cluster {
	c.client = c.StartAll().Dial(c.Nodes[0])
	return c
}

// load repeats a request until stop is called or the test ends. Failures are expected under faults.
func (c *cluster) load(workers int, pause time.Duration, request func(ctx context.Context, i int) error) (stop func()) {
	ctx, cancel := context.WithCancel(c.T.Context())
	var wg sync.WaitGroup
	var next atomic.Int64
	for range workers {
		wg.Go(func() {
			for wait := pause; proc.Wait(ctx, wait) == nil; {
				if wait = pause; request(ctx, int(next.Add(1))) != nil {
					wait += time.Second
				}
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	c.T.Cleanup(stop)
	return stop
}
