// Package locks implements etcd's Lock and Election services (docs/design/locks.md).
//
// It uses the keys of clientv3's recipes: a caller puts NAME/LEASE, and owns the name while that key is the oldest below
// it. Unlike the recipes, it allows for several calls with one lease, which share a key.
//
// All its state in the store is reached through a client, so its requests pass the checks and limits of any other.
// All methods may be called from any goroutine.
package locks

import (
	"context"
	"errors"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Config is what New needs.
type Config struct {
	KV      clientv3.KV
	Lease   clientv3.Lease
	Watcher clientv3.Watcher
	// ForCleanup returns a context whose requests are permitted even if the caller's no longer are (L12).
	ForCleanup func(context.Context) context.Context
	// CheckLease refuses a lease that can have keys, but must not get a lock (L16).
	CheckLease func(ctx context.Context, id int64) error
	Logger     *zap.Logger
}

// Service serves both services.
type Service struct {
	v3lockpb.UnsafeLockServer
	v3electionpb.UnsafeElectionServer
	cfg Config

	// stopping ends when Stop begins, and interrupts waits. stopped ends when Stop gives up, and interrupts writes.
	stopping, stopped  context.Context
	beginStop, endStop context.CancelFunc

	mu      sync.Mutex
	running sync.WaitGroup       // calls and cleanups; a call is added under mu
	callers map[string][]*caller // by prefix
}

// New returns the services. Stop must be called in the end.
func New(cfg Config) *Service {
	cfg.Watcher = pausingWatcher{cfg.Watcher}
	s := &Service{cfg: cfg, callers: map[string][]*caller{}}
	s.stopping, s.beginStop = context.WithCancel(context.Background())
	s.stopped, s.endStop = context.WithCancel(context.Background())
	return s
}

// Stop refuses new calls and ends those that wait. It lets them delete their keys until ctx ends, so the client must
// work until Stop returns.
func (s *Service) Stop(ctx context.Context) {
	s.mu.Lock()
	s.beginStop()
	s.mu.Unlock()
	defer s.endStop()
	defer context.AfterFunc(ctx, s.endStop)()
	s.running.Wait()
}

// until returns a context that also ends with another.
func until(ctx, end context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	unlink := context.AfterFunc(end, cancel)
	return ctx, func() {
		unlink()
		cancel()
	}
}

// serve runs a call that Stop waits for.
func (s *Service) serve(ctx context.Context, call func(context.Context) error) error {
	if !s.admit() {
		return rpctypes.ErrGRPCStopped
	}
	defer s.running.Done()
	ctx, cancel := until(ctx, s.stopped)
	defer cancel()
	err := call(ctx)
	if s.stopping.Err() != nil && errors.Is(err, context.Canceled) {
		return rpctypes.ErrGRPCStopped
	}
	return withTemporaryCode(err)
}

// withTemporaryCode restores the code Unavailable, so that the caller tries another member. clientv3 drops the code of
// etcd's errors, and so all others are Unknown, as on etcd.
func withTemporaryCode(err error) error {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok && known.Code() == codes.Unavailable {
		return status.Error(known.Code(), known.Error())
	}
	return err
}

func (s *Service) admit() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping.Err() != nil {
		return false
	}
	s.running.Add(1)
	return true
}

// defaultTTL is that of a clientv3 session, in seconds.
const defaultTTL = 60

// leaseOrNew grants a lease for a request that names none, as etcd does.
func (s *Service) leaseOrNew(ctx context.Context, id int64) (clientv3.LeaseID, error) {
	if id != 0 {
		return clientv3.LeaseID(id), nil
	}
	resp, err := s.cfg.Lease.Grant(ctx, defaultTTL)
	if err != nil {
		return 0, err
	}
	return resp.ID, nil
}

// prefixOf returns what the keys of a lock or election begin with.
func prefixOf(name []byte) string { return string(name) + "/" }

// createdAt holds while a key has not been deleted since a revision created it. Revision 0 means that it does not exist.
func createdAt(key string, rev int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(key), "=", rev)
}
