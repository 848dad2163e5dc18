package pitr

import (
	"encoding/base64"
	"errors"
	"math"
	"slices"
	"sort"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// beyondAnyRequest is more than gRPC accepts at the default --max-request-bytes.
const beyondAnyRequest = 4 << 20

// storeLargest finds the longest text that add accepts, and leaves it stored. undo, if not nil, removes the shorter ones.
func storeLargest(t *testing.T, what string, add, undo func(text string) error) string {
	text := func(size int) string { return what[:1] + strings.Repeat("x", size) }
	size := sort.Search(beyondAnyRequest, func(size int) bool {
		err := add(text(size))
		if err == nil && undo != nil {
			tc.Must(t, undo(text(size)))
		}
		// Unknown is etcd's code for a password that is too long, and for the errors of locks and elections.
		refusals := []codes.Code{codes.OK, codes.InvalidArgument, codes.ResourceExhausted, codes.FailedPrecondition}
		if !slices.Contains(refusals, status.Code(err)) && !strings.Contains(err.Error(), "too large") && !strings.Contains(err.Error(), "exceeds 72 bytes") {
			t.Fatalf("%s of %d bytes: %.300v", what, size+1, err)
		}
		return err != nil
	})
	if size == 0 || size == beyondAnyRequest {
		t.Fatalf("%s: the limit is %d bytes", what, size)
	}
	t.Logf("%s: %d bytes", what, size)
	if undo != nil {
		tc.Must(t, add(text(size-1)))
	}
	return text(size - 1)
}

// TestLargestSizes gives everything that the API stores its largest accepted size, and restores each kind of copy.
func TestLargestSizes(t *testing.T) {
	tc.SkipIfShort(t)
	t.Parallel()
	source := newBraid(t, 1).start()
	ctx, conn := t.Context(), tc.Conn(t, source.Endpoints()[0])
	kv, auth, members := pb.NewKVClient(conn), pb.NewAuthClient(conn), pb.NewClusterClient(conn)
	locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
	const lease = math.MaxInt64
	tc.Value(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: clientv3.MaxLeaseTTL}))(t)
	put := func(key, value string) error {
		return tc.ErrOf(kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}))
	}
	remove := func(key string) error { return tc.ErrOf(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(key)})) }

	storeLargest(t, "key", func(key string) error { return put(key, "") }, remove)
	storeLargest(t, "value", func(value string) error { return put("v", value) }, func(string) error { return remove("v") })
	var held []byte
	release := func(string) error { return remove(string(held)) }
	storeLargest(t, "lock name", func(name string) error {
		resp, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
		held = resp.GetKey()
		return err
	}, release)
	campaign := func(name, value string) error {
		resp, err := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Value: []byte(value), Lease: lease})
		held = resp.GetLeader().GetKey()
		return err
	}
	storeLargest(t, "election name", func(name string) error { return campaign(name, "") }, release)
	storeLargest(t, "candidate's value", func(value string) error { return campaign("c", value) }, release)

	addUser := func(name, password string) error {
		return tc.ErrOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: password}))
	}
	deleteUser := func(name string) error { return tc.ErrOf(auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: name})) }
	password := storeLargest(t, "password", func(password string) error { return addUser("p", password) }, func(string) error { return deleteUser("p") })
	user := storeLargest(t, "user name", func(name string) error { return addUser(name, password) }, deleteUser)
	storeLargest(t, "role name", func(name string) error { return tc.ErrOf(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: name})) },
		func(name string) error { return tc.ErrOf(auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: name})) })
	tc.Value(source.client.RoleAdd(ctx, "granted"))(t)
	tc.Value(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: "granted"}))(t)
	storeLargest(t, "granted range", func(key string) error {
		return tc.ErrOf(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "granted", Perm: &authpb.Permission{Key: []byte(key), RangeEnd: []byte(key + "z")}}))
	}, func(key string) error {
		return tc.ErrOf(auth.RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: "granted", Key: []byte(key), RangeEnd: []byte(key + "z")}))
	})
	storeLargest(t, "hashed password", func(hash string) error {
		return tc.ErrOf(auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: "p", HashedPassword: base64.StdEncoding.EncodeToString([]byte(hash))}))
	}, nil)

	// Only the size of a request limits a region's boundary. A search would leave many regions, which makes the test slow.
	const boundaryBytes = 2<<20 - 4
	split := func(size int) error {
		key := wrapperspb.Bytes([]byte(strings.Repeat("b", size))) // encoded like the request, whose only field it is
		return conn.Invoke(ctx, "/braid.admin.v1.Admin/SplitRegion", key, &emptypb.Empty{})
	}
	if err := split(boundaryBytes + 1); status.Code(err) != codes.ResourceExhausted {
		t.Fatalf("a larger boundary than expected: %.300v", err)
	}
	tc.Must(t, split(boundaryBytes))
	var learner uint64
	storeLargest(t, "member's URL", func(name string) error {
		resp, err := members.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"unix://" + name + ":1"}, IsLearner: true})
		learner = resp.GetMember().GetID()
		return err
	}, func(string) error { return tc.ErrOf(members.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: learner})) })

	tc.Value(source.client.Compact(ctx, source.revision()))(t)
	tc.Must(t, randomhistory.EnableAuth(ctx, source.client))
	source.stop()
	source.start()
	oneOff, log := newRepository(t), newRepository(t)
	oneOff.run("backup", "--endpoints", source.Endpoints()[0], "--user=root:"+randomhistory.RootPassword)
	log.backup(source).await(source.revision()).stop()
	want := source.record()
	for kind, r := range map[string]*repository{"snapshot": source.snapshot(), "backup": oneOff, "repository": log} {
		restored := r.restore()
		got := restored.record()
		err := errors.Join(randomhistory.DiffAt(want, want.Revision, got, got.Revision), randomhistory.DiffLeasesAndAuth(want, got),
			tc.ErrOf(restored.client.Authenticate(ctx, user, password)))
		if err != nil {
			t.Errorf("%s: %.500s", kind, err)
		}
		restored.wipe()
	}
}

// TestLongestNames is the part of TestLargestSizes that has a limit of its own, and is quick enough for every change.
func TestLongestNames(t *testing.T) {
	t.Parallel()
	source := newBraid(t, 1).start()
	ctx, longest := t.Context(), strings.Repeat("n", 32<<10)
	for _, add := range []func(name string) error{
		func(name string) error { return tc.ErrOf(source.client.UserAdd(ctx, name, "password")) },
		func(name string) error { return tc.ErrOf(source.client.RoleAdd(ctx, name)) },
	} {
		tc.Must(t, add(longest))
		if err := add(longest + "n"); status.Code(err) != codes.InvalidArgument {
			t.Errorf("a name of %d bytes: %.200v", len(longest)+1, err)
		}
	}
	tc.Must(t, source.snapshot().checkRestored(source.record()))
}
