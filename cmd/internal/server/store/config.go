// Package store runs a node's replicas: their life cycle, MVCC GC, disk space and leadership.
//
// It is the shell around region/host, which makes the decisions. New connects the parts and registers the handlers for
// peers, Start starts the stored replicas, and Run owns the goroutines.
package store

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/diskwatch"
	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/gateway"
	"braid/internal/background"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/raftstore"
	"braid/raftstore/standing"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/host"
	"braid/region/pin"
)

// Config is what a Store needs from its node.
type Config struct {
	Name, DataDir, Zone string
	ClusterID           uint64
	Starts              uint64 // the node's start count
	// RecoveryDelay is host.Config.RecoveryDelay.
	RecoveryDelay time.Duration
	// SplitKeys are those that the flags of a first start ask for.
	SplitKeys [][]byte
	Restored  *host.Restored // nil unless the data directory was restored
	// Colocate gathers the leaders of regions on PD's leader.
	Colocate   bool
	QuotaBytes int64
	Memory     resources.Plan
	CPUs       func() float64

	Tick           time.Duration // of Raft
	ElectionTicks  int
	DownAfter      time.Duration // how long a store may be silent
	RequestTimeout time.Duration
	// StatsInterval is how often the scheduler fetches statistics.
	StatsInterval time.Duration
	// Rest is the scheduler's, which bounds the time as a last choice.
	Rest time.Duration
	// LastChoice is --last-choice, and History includes this start.
	LastChoice bool
	History    standing.History
	Tuning

	Host    *host.Host
	Oracle  *oracle.Oracle
	Raft    *raftstore.Store
	WAL     *wal.Log
	Engine  *engine.Engine
	Space   *Space
	Stalls  *diskwatch.Monitor
	Network *transport.Transport
	Peers   *peercall.Endpoint
	Pins    *pin.Service
	Repair  Repair
	Copies  Copies

	// CaughtUp reports whether the local voters have caught up since the start.
	CaughtUp func() bool
	// DiskMeter observes the syncs of WAL.
	DiskMeter *DiskMeter
	Budget    *background.Budget
	// Deferred takes the change in the writes that wait for each region at the gateway.
	Deferred func() map[uint64]int64
	// Served returns the totals of the gateway.
	Served func() gateway.Served
	// Observe returns the observer of a replica that is about to start.
	Observe  func(*host.Replica) host.Observer
	Fail     func(error)
	Metrics  *gateway.StorageMetrics
	Registry prometheus.Registerer
	Logger   *zap.Logger
}

// Repair withholds damaged replicas while their repair is postponed (Q5).
type Repair interface {
	HideWithheld(positions map[uint64][]byte)
	Withheld(mvcc.Span) bool
}

// Copies records which data came from another store (Q7).
type Copies interface {
	// Install runs install, which replaces the data of span.
	Install(span mvcc.Span, install func() error) error
}

// Tuning holds the sizes and times that no flag sets. Tests make them tiny.
type Tuning struct {
	Limits *region.Limits // of replicas; nil derives them from the rest of Config
	// GCGrace is how long removal lags behind the compaction revision, so that reads which took their
	// point before a compaction can finish (C2). One that still loses takes a new point.
	GCGrace time.Duration
	// CollectEvery is how often MVCC GC checks for work.
	CollectEvery time.Duration
	// IdleFlush is how often a store with more than IdleSegments live log segments flushes, so
	// that quiet groups do not keep old log for ever.
	IdleFlush    time.Duration
	IdleSegments int
	// ReclaimEvery is how often the store checks for disk space to return.
	ReclaimEvery time.Duration
	// CPUUsed is the CPU time that the scheduler attributes to this node.
	CPUUsed func() time.Duration
}

// DefaultTuning returns the values for production.
func DefaultTuning() Tuning {
	return Tuning{
		GCGrace: 5 * time.Second, CollectEvery: time.Second, ReclaimEvery: 10 * time.Second,
		IdleFlush: 30 * time.Second, IdleSegments: 2, CPUUsed: cpuUsed,
	}
}
