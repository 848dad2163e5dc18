// Package oracletest runs an oracle for a cluster of one store, without a node, sockets or regions.
package oracletest

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/raftstore/wal"
	"braid/region/host"
	"braid/region/pin"
)

// ClusterID is that of every test cluster.
const ClusterID = 7

// Config returns the configuration of store 1 in a new cluster. Its transport is not started.
func Config(t *testing.T, mode pdpb.Mode, splitKeys ...[]byte) oracle.Config {
	t.Helper()
	fail := func(err error) { t.Error(err) }
	log, err := wal.Open(t.TempDir(), wal.Options{SegmentBytes: 1 << 20, FS: wal.NoSync(nil), OnFatal: fail})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	})
	net, err := transport.New(transport.Config{Self: 1, ClusterID: ClusterID})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(net.Close)
	stores := []pdpb.Store{{ID: 1, Name: "n1"}}
	b := &pd.Bootstrap{ClusterID: ClusterID, Mode: mode, Stores: stores, Regions: placement.InitialRegions(stores, splitKeys, 1)}
	table := &pdpb.Cluster{Level: pdpb.LevelStatic, Members: []pdpb.Member{{Store: stores[0]}}, PD: placement.InitialPD(stores)}
	if mode == pdpb.SingleGroup {
		table.PD = b.Regions[0]
	}
	return oracle.Config{
		Self: 1, Starts: 1, InitialMode: mode, Bootstrap: b, InitialPD: table.PD, Table: func() *pdpb.Cluster { return table },
		Network: net, WAL: log, Host: host.New(),
		Raft: raftstore.NewStore(raftstore.StoreConfig{Transport: net, TickInterval: 10 * time.Millisecond, OnFatal: fail}),
		Pins: pin.New(pin.Config{Self: 1, Peers: func() []raftid.StoreID { return nil }, Logger: zap.NewNop()}),

		ElectionTicks: 10, DownAfter: time.Second, RequestTimeout: time.Minute,
		OnReadPoint: func(context.Context, time.Duration, error) {}, OnDirectory: func() {}, OnMark: func() {}, OnMultiGroup: func() {},
		Fail: fail, Logger: zap.NewNop(),
	}
}

// New returns an oracle that is not started. It and the Raft groups stop with the test.
func New(t *testing.T, cfg oracle.Config) *oracle.Oracle {
	t.Helper()
	t.Cleanup(func() {
		cfg.Raft.Close()
		cfg.Host.Stop()
	})
	o, err := oracle.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.Close)
	return o
}

// Tick is the clock of an oracle and its host, until ctx ends.
func Tick(ctx context.Context, o *oracle.Oracle, h *host.Host) {
	for origin := time.Now(); task.Sleep(ctx, 10*time.Millisecond) == nil; {
		o.Tick(time.Since(origin))
		h.Tick()
	}
}
