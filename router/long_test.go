package router

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// countingStores takes a minute for each count, and lets locks expire that are not renewed.
type countingStores struct {
	Stores
	mu        sync.Mutex
	refusals  []regionpb.Code // of region 2's next locks
	locks     []pdpb.RegionID
	renewed   map[pdpb.RegionID]time.Time
	lapsed    bool
	prepares  []*regionpb.PrepareRequest
	misplaced int // requests that did not name the granting store
}

func (s *countingStores) Lock(_ context.Context, d pdpb.Descriptor, _ *regionpb.LockRequest) (g regionpb.LockGrant, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.locks, s.renewed[d.ID], g.Store = append(s.locks, d.ID), time.Now(), raftid.StoreID(d.ID)
	if d.ID == 2 && len(s.prepares) > 0 && len(s.refusals) > 0 {
		err, s.refusals = regionpb.ErrorOf(s.refusals[0]), s.refusals[1:]
	}
	return g, err
}

func (s *countingStores) Renew(d pdpb.Descriptor, req *regionpb.ReleaseRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lapsed = s.lapsed || time.Since(s.renewed[d.ID]) > 8*time.Second
	if s.renewed[d.ID] = time.Now(); req.Store != raftid.StoreID(d.ID) {
		s.misplaced++
	}
}

func (s *countingStores) Release(d pdpb.Descriptor, req *regionpb.ReleaseRequest) { s.Renew(d, req) }

// Prepare aborts the first attempt.
func (s *countingStores) Prepare(_ context.Context, d pdpb.Descriptor, req *regionpb.PrepareRequest) (mvcc.Revision, error) {
	s.Renew(d, &regionpb.ReleaseRequest{Store: req.Store})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.prepares = append(s.prepares, req); len(s.prepares) <= 2 {
		return 0, regionpb.ErrorOf(regionpb.Aborted)
	}
	return 2, nil
}

func (s *countingStores) Read(ctx context.Context, _ pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if _, single := req.Span.Single(); single { // the sweep never ends
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if !req.CountOnly {
		return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Key: []byte("a")}, {Key: []byte("b")}}, LimitHit: true}, nil
	}
	return &regionpb.ReadResponse{Count: 1e9, Scanned: req.WantScan}, Work(ctx, func() error { time.Sleep(time.Minute); return ctx.Err() })
}

// ReadRemote leaves all regions to Read.
func (s *countingStores) ReadRemote(_ context.Context, regions []pdpb.Descriptor, _ func(int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	return make([]*regionpb.ReadResponse, len(regions))
}

func TestLongAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &countingStores{renewed: map[pdpb.RegionID]time.Time{}, refusals: []regionpb.Code{regionpb.EpochMismatch, regionpb.NotLeader}}
		r := New(&splitOracle{}, s, Options{BulkKeys: 1})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		resp, err := r.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})
		if err != nil || ctx.Err() != nil || resp.Deleted != 2e9+1 {
			t.Fatalf("got %v, %v; the client's context: %v", resp, err, ctx.Err())
		}
		if s.lapsed || s.misplaced > 0 {
			t.Errorf("a lock lapsed: %v; requests to the wrong store: %d", s.lapsed, s.misplaced)
		}
		if got := s.locks[2:]; !slices.Equal(got, []pdpb.RegionID{1, 2, 2, 2}) {
			t.Errorf("the second attempt locked regions %v; it should keep the first", got)
		}
		for _, p := range s.prepares {
			if p.LockedAs == 0 || p.Attempt <= p.LockedAs || p.Region == 2 && p.Subs[0] != 1e9+1 {
				t.Errorf("prepared %+v", p)
			}
		}
	})
}

// failingLocks fails the locks of the second attempt when the request's time is up.
type failingLocks struct {
	*countingStores
	err error
}

func (s failingLocks) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	if len(s.prepares) == 0 {
		return s.countingStores.Lock(ctx, d, req)
	}
	<-ctx.Done()
	return regionpb.LockGrant{}, s.err
}

// The failure of a lock that would have been repeated is no response for a client.
func TestLongAttemptTimesOutWhileLocking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, failure := range []error{errors.New("the connection broke"), ErrNotSent, regionpb.ErrorOf(regionpb.EpochMismatch)} {
			s := failingLocks{&countingStores{renewed: map[pdpb.RegionID]time.Time{}}, failure}
			r := New(&splitOracle{}, s, Options{BulkKeys: 1})
			if _, err := r.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("z")}); err != ErrTimeout {
				t.Errorf("after %q, got %v", failure, err)
			}
		}
	})
}

func TestIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, cancel := WithIdleTimeout(t.Context(), 7*time.Second)
		defer cancel()
		inner, cancel := WithIdleTimeout(outer, 7*time.Second)
		defer cancel()
		began := time.Now()
		for range 10 {
			time.Sleep(6 * time.Second)
			Progress(inner)
		}
		failure := errors.New("no progress")
		if err := Work(inner, func() error { time.Sleep(time.Second); return failure }); err != failure {
			t.Errorf("Work returned %v", err)
		}
		if <-outer.Done(); time.Since(began) != 67*time.Second {
			t.Errorf("ended after %v", time.Since(began))
		}
	})
}
