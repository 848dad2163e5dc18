package router_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

var errOverloaded = regionpb.ErrorOf(regionpb.TooManyRequests)

// overloadedRouter has the key "lock/1", and then refuses one kind of call for a while.
func overloadedRouter(t *testing.T, call string, lasting time.Duration) (*router.Router, *routertest.Store) {
	s := routertest.New("m")
	r := router.New(s, s, router.Options{})
	if _, err := r.Put(t.Context(), &pb.PutRequest{Key: []byte("lock/1")}); err != nil {
		t.Fatal(err)
	}
	until := time.Now().Add(lasting)
	s.Fail = func(op string) error {
		if op == call && time.Now().Before(until) {
			return errOverloaded
		}
		return nil
	}
	return r, s
}

func TestOverloadDelaysReleases(t *testing.T) {
	key, prefix, prefixEnd := []byte("lock/1"), []byte("lock/"), []byte("lock0")
	deleteKey := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
	getKey := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
	putOther := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}
	guarded := func(compared string, created int64, then ...*pb.RequestOp) *pb.TxnRequest {
		compare := &pb.Compare{Key: []byte(compared), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: created}}
		return &pb.TxnRequest{Compare: []*pb.Compare{compare}, Success: then}
	}
	deleteOrGet := guarded("lock/1", 2, deleteKey)
	deleteOrGet.Failure = []*pb.RequestOp{getKey}
	predecessor := &pb.RangeRequest{
		Key: prefix, RangeEnd: prefixEnd, Limit: 1, MaxCreateRevision: 1,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
	}
	for name, tc := range map[string]struct {
		refused string
		read    *pb.RangeRequest
		del     *pb.DeleteRangeRequest
		txn     *pb.TxnRequest
		want    error
		left    int
	}{
		"unlock":                          {refused: "write", del: &pb.DeleteRangeRequest{Key: key}},
		"resign":                          {refused: "write", txn: guarded("lock/1", 2, deleteKey)},
		"delete or get":                   {refused: "write", txn: deleteOrGet},
		"resign too late":                 {refused: "readpoint", txn: guarded("lock/1", 1, deleteKey), left: 1},
		"two regions, lock is refused":    {refused: "lock", txn: guarded("z", 0, deleteKey)},
		"two regions, prepare is refused": {refused: "prepare", txn: guarded("z", 0, deleteKey)},
		"campaign, read point is refused": {refused: "readpoint", read: predecessor, left: 1},
		"campaign, read is refused":       {refused: "read", read: predecessor, left: 1},

		"range delete":   {refused: "write", del: &pb.DeleteRangeRequest{Key: prefix, RangeEnd: prefixEnd}, want: errOverloaded, left: 1},
		"delete and put": {refused: "write", txn: guarded("lock/1", 2, deleteKey, putOther), want: errOverloaded, left: 1},
		"list":           {refused: "read", read: &pb.RangeRequest{Key: prefix, RangeEnd: prefixEnd, Limit: 1}, want: errOverloaded, left: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, s := overloadedRouter(t, tc.refused, time.Minute) // many request timeouts
				var err error
				switch {
				case tc.read != nil:
					_, err = r.Range(t.Context(), tc.read)
				case tc.del != nil:
					_, err = r.DeleteRange(t.Context(), tc.del)
				default:
					_, err = r.Txn(t.Context(), tc.txn)
				}
				if left := len(s.Alive(key, nil, 100)); !errors.Is(err, tc.want) || left != tc.left {
					t.Errorf("got %v and %d keys, want %v and %d", err, left, tc.want, tc.left)
				}
			})
		})
	}
}

func TestOverloadDelaysRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, tries := routertest.New(), 0
		notFound := regionpb.ErrorOf(regionpb.LeaseNotFound)
		s.Fail = func(string) error {
			tries++
			if tries <= 3 {
				return errOverloaded
			}
			return notFound
		}
		if _, err := router.New(s, s, router.Options{}).LeaseRevoke(t.Context(), 1); !errors.Is(err, notFound) {
			t.Errorf("got %v after %d tries, want %v", err, tries, notFound)
		}
	})
}

func TestReleaseEndsWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := overloadedRouter(t, "write", time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := r.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("lock/1")}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the client's deadline", err)
		}
	})
}

// A second delete could remove the key of the lock's next holder.
func TestReleaseOfUnknownOutcomeIsNotRepeated(t *testing.T) {
	s, tries := routertest.New(), 0
	unknown := regionpb.ErrorOf(regionpb.Unknown)
	s.Fail = func(string) error {
		tries++
		if tries == 2 {
			return unknown
		}
		if tries == 1 {
			return errOverloaded
		}
		return nil
	}
	_, err := router.New(s, s, router.Options{}).DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("lock/1")})
	if !errors.Is(err, unknown) || tries != 2 {
		t.Errorf("got %v after %d tries, want %v after 2", err, tries, unknown)
	}
}
