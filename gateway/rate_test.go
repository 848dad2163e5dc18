package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway"
	"braid/gateway/admission"
)

// slowRater gives a/ a rate that is used up by one request, and does not recover during a test.
type slowRater struct {
	countingLimiter
	denied atomic.Bool
}

func (*slowRater) Rate(key []byte) (admission.Charge, bool) {
	return admission.Charge{Tenant: []byte("a/"), Flow: []byte("a/"), Share: 1e-6}, strings.HasPrefix(string(key), "a/")
}

func (r *slowRater) Permit(context.Context) error {
	if r.denied.Load() {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return nil
}

type ratedFixture struct {
	*tightFixture
	rater    *slowRater
	observed atomic.Int64
	tool     context.Context
}

func startRated(t *testing.T) *ratedFixture {
	f := &ratedFixture{rater: &slowRater{}, tool: metadata.AppendToOutgoingContext(t.Context(), admission.ToolMetadata, "test")}
	f.tightFixture = &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) {
		c.Limiter, c.RequestTimeout = f.rater, 200*time.Millisecond
		c.ObserveKey = func([]byte, bool, time.Duration) { f.observed.Add(1) }
	})}
	f.kv = pb.NewKVClient(f.conn)
	return f
}

func (f *ratedFixture) putSize(ctx context.Context, key string, size int) error {
	_, err := f.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
	return rpctypes.Error(err)
}

// expectRefusal sends a put that waits for all of its patience.
func (f *ratedFixture) expectRefusal() {
	f.t.Helper()
	if err := f.putSize(f.t.Context(), "a/late", 20<<10); err != rpctypes.ErrTooManyRequests {
		f.t.Fatalf("a put beyond the rate: %v", err)
	}
}

func (f *ratedFixture) awaitPending(n int) {
	f.until("requests to wait for the rate", func() bool { return f.metric("etcd_server_proposals_pending") == n })
}

func TestARateRefusesNeitherReleasesNorTools(t *testing.T) {
	f := startRated(t)
	for range 2 { // the second uses up the reserve
		if err := f.putSize(t.Context(), "a/lock", 0); err != nil {
			t.Fatal(err)
		}
	}
	unlocked := make(chan error, 1)
	go func() {
		_, err := f.kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("a/lock")})
		unlocked <- err
	}()
	f.awaitPending(1)
	f.expectRefusal()
	if err := errors.Join(f.putSize(f.tool, "a/restored", 0), f.putSize(t.Context(), "b/k", 0)); err != nil {
		t.Errorf("a tool, and another prefix: %v", err)
	}
	f.rater.denied.Store(true)
	if err := f.putSize(t.Context(), "a/k", 0); err != rpctypes.ErrPermissionDenied {
		t.Errorf("a user without permission: %v", err)
	}
	want := admission.Use{Tenant: "a/", Share: 1e-6, Units: 2, Waited: 2, Refused: 1, Backlog: 3}
	if uses := f.server.Backlog().TakeUse(); len(uses) != 1 || uses[0] != want {
		t.Errorf("got %+v, want %+v", uses, want)
	}
	if overload := f.server.Backlog().Overload(); overload != (gateway.Overload{}) || f.observed.Load() != 4 {
		t.Errorf("a rate shows as the overload %+v, and %d requests count as served", overload, f.observed.Load())
	}
	f.server.Backlog().SetShares(map[string]float64{"a/": 0})
	if err := <-unlocked; err != nil {
		t.Errorf("the unlock: %v", err)
	}
}

func TestAStreamThatHasBegunIsSlowedButNotRefused(t *testing.T) {
	const keys, size = 40, 5000
	f := startRated(t)
	for i := range keys {
		if err := f.putSize(f.tool, fmt.Sprint("a/", i), size); err != nil {
			t.Fatal(err)
		}
	}
	stream, err := f.kv.RangeStream(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
	if err != nil {
		t.Fatal(err)
	}
	chunk, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	f.awaitPending(2) // the stream, and the turn of its second chunk
	f.expectRefusal()
	f.server.Backlog().SetShares(map[string]float64{"a/": 1e6})
	got := 0
	for ; err == nil; chunk, err = stream.Recv() {
		got += len(chunk.RangeResponse.Kvs)
	}
	uses := f.server.Backlog().TakeUse()
	if err != io.EOF || got != keys || uses[0].Units < keys*size/admission.BytesPerUnit {
		t.Errorf("%d keys arrived for %d units: %v", got, uses[0].Units, err)
	}
}

func TestAListThatFailsAtOnceDoesNotPayForEarlierOnes(t *testing.T) {
	const units = 100
	f := startRated(t)
	if err := f.putSize(f.tool, "a/k", units*admission.BytesPerUnit); err != nil {
		t.Fatal(err)
	}
	list := &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")}
	if _, err := f.kv.Range(t.Context(), list); err != nil {
		t.Fatal(err)
	}
	f.server.Backlog().SetShares(map[string]float64{"a/": 1e6})
	list.Revision = 1 << 40
	if _, err := f.kv.Range(t.Context(), list); rpctypes.Error(err) != rpctypes.ErrFutureRev {
		t.Fatal(err)
	}
	if got := f.server.Backlog().TakeUse()[0].Units; got != units+2 {
		t.Errorf("two lists and one response cost %d units, want %d", got, units+2)
	}
}

func TestAScanIsChargedAndThenRefused(t *testing.T) {
	f := startRated(t)
	users, ctx := pb.NewAuthClient(f.conn), t.Context()
	for _, name := range []string{"root", "tenant"} {
		_, added := users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: "pw"})
		_, created := users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})
		_, granted := users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name})
		if err := errors.Join(added, created, granted); err != nil {
			t.Fatal(err)
		}
	}
	_, permitted := users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "tenant", Perm: &authpb.Permission{Key: []byte("a/"), RangeEnd: []byte("a0")}})
	_, enabled := users.AuthEnable(ctx, &pb.AuthEnableRequest{})
	login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "tenant", Password: "pw"})
	if err := errors.Join(permitted, enabled, err); err != nil {
		t.Fatal(err)
	}
	ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("token", login.Token))
	first, firstErr := f.server.PermitScan(ctx, []byte("a/"))
	second, secondErr := f.server.PermitScan(ctx, []byte("a/"))
	if err := errors.Join(firstErr, secondErr, first.Await(ctx)); err != nil {
		t.Fatal(err)
	}
	first.Charge(99 * admission.BytesPerUnit)
	if uses := f.server.Backlog().TakeUse(); len(uses) != 1 || uses[0].Units != 100 {
		t.Errorf("got %+v, want 100 units", uses)
	}

	waiting, cancel := context.WithTimeout(ctx, time.Second) // longer than the wait for a rate
	defer cancel()
	if err := second.Await(waiting); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("beside the user's other scan: %v", err)
	}
	first.Close()
	defer second.Close()
	if err := second.Await(ctx); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("beyond the rate: %v", err)
	}
}
