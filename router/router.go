// Package router turns requests for the whole key space into requests for regions. It finds the regions through an
// Oracle and reaches them through Stores, so it never sees Raft, sockets or files.
//
// A read takes a read point (S1), or the node's watermark if it is serializable. It then reads the regions of its range
// at that one revision (S3), in pages of bounded size, and computes count, order and limit as etcd does.
//
// A write whose keys lie in one region goes to that region's leader. It is repeated only if it certainly had no effect.
// Any other write is a transaction that the router coordinates (package txn): it locks the keys, evaluates at a read
// point, has each region prepare, and waits for the cut that commits them.
//
// A Router caches no keys or values. Its state is the newest revision that it has returned, hints that make later
// requests cheaper, and the reads that concurrent requests share. Its methods are safe for concurrent use. They start
// goroutines to call several regions at once.
package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

var (
	// ErrTimeout says that the request's own time was up, as opposed to the client's. A write
	// may have been executed, or may be later.
	ErrTimeout = errors.New("router: request timed out")
	// ErrUnknownOutcome wraps what went wrong after a write had been handed over: it may have
	// been executed, or may be later.
	ErrUnknownOutcome = errors.New("router: outcome of a write is unknown")
	// ErrNotSent is wrapped by Stores when a request never left this node.
	ErrNotSent = txn.ErrNotSent
	// ErrNoRegion says that the directory does not cover the key yet, as before bootstrap.
	ErrNoRegion = errors.New("router: no region holds this key")
	// errSeveral says that a transaction's keys lie in more than one region.
	errSeveral = errors.New("router: keys of several regions")
	// errInvalid is wrapped by what is said of a reply that breaks the contract of Stores.
	errInvalid = errors.New("router: invalid reply")
)

// Oracle is what the router needs of the placement group. All methods may be called from any
// goroutine.
type Oracle interface {
	// ReadPoint returns a confirmed position of the whole store (S1).
	ReadPoint(ctx context.Context) (pdpb.ReadPoint, error)
	// Mark returns the newest mark this node knows, without any communication. Its Rev is 0
	// before the first one.
	Mark() pdpb.Mark
	// WaitRevision returns once Mark is at rev or above; an answer named rev, so there is such a
	// mark.
	WaitRevision(ctx context.Context, rev mvcc.Revision) error
	// Compact decides a compaction at its place among the cuts (C3) and returns the revision of
	// the store there. Its refusals are *regionpb.Error with Compacted or FutureRevision. A hash
	// whose Rev is not 0 is remembered, if its floor is still that of the store.
	Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error)
	// CompactHash returns the hash that is remembered of a compaction; its Rev is 0 when none is.
	CompactHash(ctx context.Context, rev mvcc.Revision) (pdpb.CompactHash, error)
	// Attempt returns the id of a new attempt of a transaction over several regions. Ids rise over
	// time (T5); fresh asks for one that is newer than all that this node took before.
	Attempt(ctx context.Context, fresh bool) (pdpb.AttemptID, error)
	// Abort aborts an attempt unless it is decided, and says how it was decided: nil with the
	// revision of the commit, or a *regionpb.Error with Aborted. Any other error leaves it open.
	Abort(ctx context.Context, attempt pdpb.AttemptID) (mvcc.Revision, error)
	// Abandon has an attempt aborted unless it is decided. Nobody waits, and it may be lost.
	Abandon(attempt pdpb.AttemptID)
	// Regions returns the directory, sorted by start key and without gaps. The slice is an
	// immutable snapshot.
	Regions() []pdpb.Descriptor
	// RegionsVersion rises with every change of Regions.
	RegionsVersion() uint64
	// Pin holds back MVCC garbage collection: every read point taken after the call stays readable until release.
	Pin() (release func())
}

// Stores reaches regions, on this node or on others. Errors are *regionpb.Error, wrap ErrNotSent,
// or are those of ctx; anything else means that the request was sent and no answer came.
type Stores interface {
	Leaders
	Replicas
}

// Leaders is the part of Stores that changes regions.
type Leaders interface {
	// Write hands a transaction to the region's leader. All its keys lie in the region. It waits until
	// ctx ends. The request may be kept after that.
	Write(ctx context.Context, region pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error)
	// Lock asks a region's leader for an attempt's locks, and waits for the grant.
	Lock(ctx context.Context, region pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error)
	// Prepare asks the leader that granted a lock to prepare, and waits for the decision: the
	// revision of the commit, or an error that says what is known. The request may be kept.
	Prepare(ctx context.Context, region pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error)
	// Release gives up a lock that is not used. Nobody waits, and it may be lost.
	Release(region pdpb.Descriptor, req *regionpb.ReleaseRequest)
	// Renew restarts the lifetime of a granted lock. It does not block, and may be lost.
	Renew(region pdpb.Descriptor, lock *regionpb.ReleaseRequest)
	// LeaderStore returns the store that presumably leads a region, or 0.
	LeaderStore(region *pdpb.Descriptor) raftid.StoreID
	// PrepareDirect asks a store's leaders to lock, evaluate and prepare in one call, and does not block. It calls reply
	// once, with a result like that of Prepare, and possibly after ctx has ended. reply must not block.
	PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error))
}

// Replicas is the part of Stores that reads regions.
type Replicas interface {
	// Read reads on the nearest replica, local ones first.
	Read(ctx context.Context, region pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error)
	// ReadRemote reads many remote regions with one call per store, and returns a response for each. It is nil if the
	// region is local, or was not read for any reason; Read then gives the response or the error. A region may be
	// listed several times.
	ReadRemote(ctx context.Context, regions []pdpb.Descriptor, request func(i int) *regionpb.ReadRequest) []*regionpb.ReadResponse
	// Hash opens streams that together give the hash records of all the regions, each record
	// once, each stream in order of (revision, sub). How many streams is the callee's choice: one
	// for everything that is local, say, and one for each remote store.
	Hash(ctx context.Context, regions []pdpb.Descriptor, req HashRequest) ([]HashStream, error)
}

// Options configure a Router; zero values mean the defaults.
type Options struct {
	// RequestTimeout bounds how long a request may go without progress.
	// etcd's rule is 5 s plus two election timeouts. Default 7 s.
	RequestTimeout time.Duration
	// ChunkBytes is the size that chunks of RangeStream grow or shrink towards. A stream holds a few
	// of them. Default 256 KiB; etcd's is its max-request-bytes.
	ChunkBytes int
	// PageBytes bounds one reply of a region. Default 2 MiB.
	PageBytes int64
	// BulkKeys and BulkBytes bound the deletions that an attempt lists key by key (T8). Defaults 16,384 and 4 MiB.
	BulkKeys, BulkBytes int
	// CountWorkers bounds how many regions one request counts at a time. Default 8.
	CountWorkers int
	// LocalWait is how long a serializable read waits for the newest mark to come up to what this
	// node has told, and then for the local replicas to come up to the mark, before it takes what
	// is applied. Default 500 ms: longer than a busy machine is late, shorter than the second after
	// which clients of a node that is cut off give up.
	LocalWait time.Duration
	// RetryMin and RetryMax bound the pauses between attempts. Defaults 2 ms and 100 ms.
	RetryMin, RetryMax time.Duration
	// Jitter returns a number in [0, n) by which a pause is shortened. Default rand.Int64N.
	Jitter func(n int64) int64
	// Space admits the tombstones of deletions. Nil: all fit.
	Space Space
	// Scrubbed waits until this node has removed what a compaction at rev superseded; it is
	// what Compact with "physical" waits for. Nil: nothing to wait for.
	Scrubbed func(ctx context.Context, rev mvcc.Revision) error
	// HashProgress, if set, is called every ten seconds of a long hash, with the number of versions that it has hashed.
	HashProgress func(versions int64)
	// HoldFence, if set, delays changes of the settings until release is called (F7). Neither may block.
	HoldFence func() (release func())
	// OnSharedRead, if set, is told how many gets a shared read has served. It must not block.
	OnSharedRead func(gets int)
	// GetScheduler is Go's own by default.
	GetScheduler GetScheduler
}

func (o Options) withDefaults() Options {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, 7*time.Second)
	o.LocalWait = cmp.Or(o.LocalWait, 500*time.Millisecond)
	o.RetryMin = cmp.Or(o.RetryMin, 2*time.Millisecond)
	o.RetryMax = cmp.Or(o.RetryMax, 100*time.Millisecond)
	o.ChunkBytes = cmp.Or(o.ChunkBytes, 256<<10)
	o.PageBytes = cmp.Or(o.PageBytes, 2<<20)
	o.BulkKeys = cmp.Or(o.BulkKeys, 16<<10)
	o.BulkBytes = cmp.Or(o.BulkBytes, 4<<20)
	o.CountWorkers = cmp.Or(o.CountWorkers, 8)
	if o.GetScheduler == nil {
		o.GetScheduler = goScheduler{}
	}
	if o.Jitter == nil {
		o.Jitter = rand.Int64N
	}
	return o
}

// Router answers the requests of etcd's KV service over regions.
type Router struct {
	oracle  Oracle
	leaders Leaders
	reader  reader
	opts    Options
	told    told
	// aboveFloor is one above the newest compaction that this node acknowledged. Its mark may lag.
	aboveFloor told
	// Each kind of direct attempt has its own budget, so that refusals of one kind do not suspend the others.
	direct, directRevocations, directRegistrations txn.DirectBudget

	leaseReads leaseReads
}

// told is the highest revision in any answer of this node to a write or a linearizable read. Whoever
// got one finds at least that in a serializable read at the same node, as in etcd, where a member
// answers after applying; here the answer may have come from a region's leader elsewhere.
type told struct{ rev atomic.Int64 }

func (t *told) raise(rev int64) {
	for old := t.rev.Load(); rev > old; old = t.rev.Load() {
		if t.rev.CompareAndSwap(old, rev) {
			return
		}
	}
}

// New returns a router. It owns nothing that would have to be closed.
func New(oracle Oracle, stores Stores, opts Options) *Router {
	r := &Router{oracle: oracle, leaders: stores, opts: opts.withDefaults()}
	r.reader = reader{directory: oracle, replicas: stores, opts: &r.opts, counts: newCounts(), gets: getReader{replicas: stores, opts: &r.opts}}
	return r
}

// Told is the highest revision in any answer of this node to a write or a linearizable read; the mark
// of the same node may be a moment behind it.
func (r *Router) Told() mvcc.Revision { return mvcc.Revision(r.told.rev.Load()) }

// deadline ends a request that makes no progress for the configured time.
func (r *Router) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return WithIdleTimeout(ctx, r.opts.RequestTimeout)
}

// settle gives an error its final form: what the client did to its own request passes through,
// the router's deadline becomes ErrTimeout.
func settle(client context.Context, err error) error {
	if err == nil {
		return nil
	}
	if cerr := client.Err(); cerr != nil {
		return cerr
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return ErrTimeout
	}
	return err
}

// codeOf returns the code of a region's error, 0 for any other error.
func codeOf(err error) regionpb.Code {
	if re, ok := errors.AsType[*regionpb.Error](err); ok {
		return re.Code
	}
	return 0
}

// notExecuted says whether a write had certainly no effect, never will, and may fare better when
// it is tried again. Overload is not in the list: repeating would add to it. But see RetryOverload.
func notExecuted(err error) bool {
	switch codeOf(err) {
	case regionpb.NotLeader, regionpb.EpochMismatch, regionpb.RegionNotFound, regionpb.VoidByFence,
		regionpb.FenceRaised, regionpb.Stopped: // the store that led; another one will
		return true
	case 0:
		return errors.Is(err, ErrNotSent) || errors.Is(err, ErrNoRegion)
	}
	return false
}

// readAgain says whether a read may fare better when it is tried again. A read has no effect, so
// that an unknown outcome or a lost connection is as good as a refusal.
func readAgain(err error) bool {
	switch codeOf(err) {
	case regionpb.NotLeader, regionpb.EpochMismatch, regionpb.RegionNotFound, regionpb.VoidByFence,
		regionpb.NotComplete, regionpb.Unknown, regionpb.Stopped:
		return true
	case 0:
		for _, final := range [...]error{context.Canceled, context.DeadlineExceeded, errRaced, errInvalid, mvcc.ErrCorrupt, budget.ErrTooLarge, budget.ErrBusy} {
			if errors.Is(err, final) {
				return false
			}
		}
		return true
	}
	return false
}

func compacted() error { return &regionpb.Error{Code: regionpb.Compacted} }
func future() error    { return &regionpb.Error{Code: regionpb.FutureRevision} }

// unknown marks the error of a write whose fate is open, unless it says so already.
func unknown(err error) error {
	var re *regionpb.Error
	if errors.As(err, &re) || errors.Is(err, ErrNotSent) || errors.Is(err, ErrNoRegion) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
}
