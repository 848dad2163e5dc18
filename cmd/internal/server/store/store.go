package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"braid/cmd/internal/base/task"
	"braid/region/host"
	"braid/router/regionclient"
)

// Store is the replicas on a node. It is safe for concurrent use.
type Store struct {
	Client  *regionclient.Client // reaches local and remote replicas
	Disk    *Disk
	GC      *Collector
	Leaders *Leaders
	Load    *Load

	cfg      *Config
	server   *host.Server
	compared bool // the split keys; owned by reconcileLoop
	ready    chan struct{}
	nowReady func()
	wakeups  [host.NumTasks]chan struct{}
	// forwarded counts the requests of other stores to the local replicas.
	forwarded atomic.Int64
	ending    atomic.Bool // Run waits for its goroutines
}

// New returns a store without running replicas, which the caller must close.
func New(config Config) *Store {
	cfg := &config
	s := &Store{cfg: cfg, ready: make(chan struct{})}
	s.nowReady = sync.OnceFunc(func() { close(s.ready) })
	for i := range s.wakeups {
		s.wakeups[i] = make(chan struct{}, 1)
	}
	s.connect()
	s.Disk = newDisk(cfg)
	s.GC = &Collector{cfg: cfg, disk: s.Disk, reclaims: make(chan reclaimRequest), defrags: newDefragQueue()}
	s.Leaders = newLeaders(cfg)
	s.Load = newLoad(cfg, s.Client, s.Disk, s.Leaders.Standing)
	cfg.Registry.MustRegister(&storeCollector{cfg: cfg})
	return s
}

// Start starts the replicas that the engine holds. The oracle must have started.
func (s *Store) Start() error {
	if err := s.cfg.Host.Start(s.hostConfig()); err != nil {
		return err
	}
	if err := s.reconcileSingle(); err != nil {
		return err
	}
	s.cfg.Space.Data.Maintain(s.Disk.sizes())
	s.cfg.Budget.Follow(s.demand)
	return nil
}

// Run does the store's background work until ctx ends.
func (s *Store) Run(ctx context.Context) {
	context.AfterFunc(ctx, func() { s.ending.Store(true) })
	reclaim := time.NewTimer(reclaimDelay) // a restart may have interrupted it
	defer reclaim.Stop()
	var wg sync.WaitGroup
	for _, loop := range []func(context.Context){s.reconcileLoop, s.splitLoop, s.orphanLoop, s.flushLoop, s.Leaders.run, s.Disk.run} {
		wg.Go(func() { loop(ctx) })
	}
	wg.Go(func() { migrate(ctx, s.cfg) })
	wg.Go(func() { maintainCounts(ctx, s.cfg) })
	wg.Go(func() { logSweeps(ctx, s.cfg) })
	wg.Go(func() { s.discardLoop(ctx, reclaim) })
	wg.Go(func() { s.GC.reclaimLoop(ctx, reclaim.C) })
	wg.Go(func() { s.GC.defrags.serve(ctx, s.GC.defragment) })
	wg.Go(func() { s.GC.collectLoop(ctx, s.wakeups[host.TaskCollect]) })
	wg.Wait()
}

// Close waits for the peers' requests in progress. The Raft groups keep running.
func (s *Store) Close() { s.server.Pool.Close() }

// Ready is closed once every replica that the first directory assigns to this node runs.
func (s *Store) Ready() <-chan struct{} { return s.ready }

// DirectoryChanged reports a new directory or member table. It does not block.
func (s *Store) DirectoryChanged() { s.wake(host.TaskReconcile) }

func (s *Store) wake(t host.Task) { task.Wake(s.wakeups[t]) }
