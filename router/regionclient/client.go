// Package regionclient sends requests to regions: directly to a local replica, or over the network
// to another store. It implements router.Stores.
//
// The client chooses a replica and learns from the response. Retrying is left to its callers,
// which know whether a request may be repeated.
package regionclient

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// Local is the store's own replicas. The methods are those of region/host.Server.
type Local interface {
	Leader(id pdpb.RegionID) (leader raftid.StoreID, local bool)
	Epoch(id pdpb.RegionID) uint64

	Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error)
	TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error)
	PinHash(ctx context.Context, req *regionpb.HashRequest) (regionpb.HashView, error)

	Write(ctx context.Context, req *regionpb.WriteRequest, reply func(*pb.TxnResponse, error))
	Lock(owner raftid.StoreID, req *regionpb.LockRequest, reply func(regionpb.LockGrant, error))
	Prepare(req *regionpb.PrepareRequest, reply func(mvcc.Revision, error))
	PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error))
	Release(req *regionpb.ReleaseRequest)
	Renew(req *regionpb.ReleaseRequest)
	Split(req *regionpb.SplitRequest, reply func(error))
}

// Network reaches other stores.
type Network interface {
	Alive(store raftid.StoreID) bool
	// Call sends a request with a method number from package rpcid. It waits for the response until
	// ctx ends or expired, which may be nil, is closed. Errors are as for router.Stores. The payload of a write is
	// reused once Call has returned.
	Call(ctx context.Context, expired <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error)
}

// Config configures a Client. All fields but ElectionTimeout, Avoid and CaughtUp are required.
type Config struct {
	Self    raftid.StoreID
	Local   Local
	Network Network
	// Avoid reports whether a store is slow or unstable, so that reads ask it last.
	Avoid func(raftid.StoreID) bool
	// CaughtUp reports whether the local voters have caught up since the start. Until then reads do not wait for them.
	CaughtUp func() bool
	// Regions returns the directory.
	Regions func() []pdpb.Descriptor
	// LockTime is how long a leader keeps an unused lock, and so how long a release is retried.
	LockTime time.Duration
	// ElectionTimeout, if above a second, replaces that as the timeout for one replica.
	ElectionTimeout time.Duration
	// Go runs a background task with a context that ends when the store stops.
	Go     func(task func(context.Context))
	Logger *zap.Logger
}

// Client is safe for concurrent use.
type Client struct {
	cfg      Config
	hints    sync.Map     // pdpb.RegionID -> *hint
	newHints atomic.Int64 // since the last pruning
	slow     sync.Map     // raftid.StoreID -> time.Time of its last read timeout
	keyReads atomic.Uint64
	notices  sync.Map // raftid.StoreID -> chan struct{}, a semaphore
	// writeResults holds drained channels. One whose reply is outstanding is never put back.
	writeResults sync.Pool
}

var _ router.Stores = (*Client)(nil)

// New returns a client.
func New(cfg Config) *Client {
	return &Client{cfg: cfg, writeResults: sync.Pool{New: func() any { return make(chan result[*pb.TxnResponse], 1) }}}
}

// timeout lengthens a timeout where the election timeout says that the network is slow.
func (c *Client) timeout(usual time.Duration) time.Duration { return max(usual, c.cfg.ElectionTimeout) }
