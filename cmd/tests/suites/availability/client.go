package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"braid/cmd/tests/fault"
	"braid/cmd/tests/proc"
)

const (
	// round is the interval at which a client repeats each operation and each probe.
	round           = 500 * time.Millisecond
	largeValueBytes = 256 << 10
	// objectBytes exceed one packet, as most Kubernetes objects do.
	objectBytes = 2 << 10
	bulkBytes   = 48 << 10
)

// client talks to one node and records what it sees.
type client struct {
	etcd    *clientv3.Client
	http    *http.Client
	url     string
	timeout time.Duration

	drained atomic.Bool // the node is being restarted and gets no requests
	paused  atomic.Bool // the node's process is stopped

	mu      sync.Mutex
	history history
}

func newClient(node *proc.Node, timeout time.Duration) (*client, error) {
	// With gRPC's default backoff, the pause after a restart would be the client's.
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1, MaxDelay: 100 * time.Millisecond}, MinConnectTimeout: timeout,
	})
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{node.Endpoint()}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{reconnect}})
	if err != nil {
		return nil, err
	}
	return &client{etcd: etcd, url: node.ClientURL(), timeout: timeout, http: &http.Client{Timeout: timeout, Transport: &http.Transport{}}}, nil
}

func (c *client) close() error {
	c.http.CloseIdleConnections()
	if err := c.etcd.Close(); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// operation is a request that a client repeats.
type operation struct {
	name string
	do   func(context.Context) error
}

// operations returns a put and a linearizable get for each region, and a transaction over all regions.
// Every write has new keys, so that no request waits for another's locks.
func (c *client) operations(node, regions int) []operation {
	var ops []operation
	add := func(name string, op func() clientv3.Op) {
		ops = append(ops, operation{name, func(ctx context.Context) error { _, err := c.etcd.Do(ctx, op()); return err }})
	}
	var written atomic.Int64
	put := func(region int) clientv3.Op {
		return clientv3.OpPut(key(region, fmt.Sprint("load/", node, "/", written.Add(1))), "value")
	}
	for region := range regions {
		add(fmt.Sprint("put r", region), func() clientv3.Op { return put(region) })
		add(fmt.Sprint("get r", region), func() clientv3.Op { return clientv3.OpGet(key(region, fmt.Sprint(kept, "/", node))) })
	}
	add("txn", func() clientv3.Op {
		var puts []clientv3.Op
		for region := range regions {
			puts = append(puts, put(region))
		}
		return clientv3.OpTxn(nil, puts, nil)
	})
	return ops
}

// regionPuts returns a put of so many bytes for each region.
func (c *client) regionPuts(name string, bytes, regions int) (ops []operation) {
	for region := range regions {
		ops = append(ops, operation{fmt.Sprint(name, " r", region), func(ctx context.Context) error { return c.putRandom(ctx, key(region, name), bytes) }})
	}
	return ops
}

func (c *client) putLarge(ctx context.Context, key string) error {
	return c.putRandom(ctx, key, largeValueBytes)
}

// putRandom writes a value that compression does not shrink.
func (c *client) putRandom(ctx context.Context, key string, bytes int) error {
	value := make([]byte, bytes)
	rand.Read(value)
	copy(value, fault.Signature)
	_, err := c.etcd.Put(ctx, key, string(value))
	return err
}

// load starts requests and probes at a fixed pace, whether or not earlier ones have returned, so both
// systems are offered the same load. When stop is closed it waits for those in flight.
func (c *client) load(ctx context.Context, stop <-chan struct{}, origin time.Time, ops []operation) {
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	tick := time.NewTicker(round / time.Duration(len(ops)))
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		inFlight.Go(func() { c.request(ctx, origin, ops[i%len(ops)]) })
		if i%len(ops) == 0 {
			for _, path := range healthPaths {
				inFlight.Go(func() { c.probe(ctx, origin, path) })
			}
		}
	}
}

func (c *client) request(ctx context.Context, origin time.Time, op operation) {
	r := request{Operation: op.name, Start: time.Since(origin), Skipped: c.drained.Load()}
	if !r.Skipped {
		ctx, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		if err := op.do(ctx); err != nil {
			r.Error = err.Error()
		}
	}
	r.End = time.Since(origin)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history.Requests = append(c.history.Requests, r)
}

func (c *client) probe(ctx context.Context, origin time.Time, path string) {
	if c.drained.Load() {
		return
	}
	p := probe{Path: path, Start: time.Since(origin), Paused: c.paused.Load()}
	if err := c.get(ctx, path); err != nil {
		p.Error = err.Error()
	}
	if c.drained.Load() {
		return
	}
	p.End, p.Paused = time.Since(origin), p.Paused || c.paused.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history.Probes = append(c.history.Probes, p)
}

// get returns an error unless the page has status 200.
func (c *client) get(ctx context.Context, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url+path, nil)
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

func (c *client) awaitReady(ctx context.Context) error {
	var last error
	err := proc.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		last = c.get(ctx, readyz)
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("%s did not become ready: %w", c.url, errors.Join(err, last))
	}
	return nil
}
