package operatorday

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// cluster is a source, a standby or a restored store.
type cluster struct{ *tc.Cluster }

// newCluster's clients and commands log in as root.
func newCluster(t *testing.T, role, bin string, size int, args ...string) cluster {
	c := cluster{tc.New(t, bounds, bin, size, args...)}
	c.Role, c.RetryDial, c.Config.DialTimeout = role, true, 30*time.Second
	c.LogIn("root", randomhistory.RootPassword)
	return c
}

// stop fails if a process has ended by itself.
func (c cluster) stop(kill bool, nodes ...*proc.Node) {
	c.T.Helper()
	for _, n := range nodes {
		if tc.Must(c.T, n.CheckRunning()); kill {
			tc.Must(c.T, n.Kill())
		} else {
			tc.Must(c.T, n.Term(bounds.Context(c.T)))
		}
	}
}

func (c cluster) urls() string { return strings.Join(tc.URLs(c.Nodes...), ",") }

// source changes a cluster and its model together. Each request can be repeated after an unknown outcome.
type source struct {
	cluster
	*model
	client *clientv3.Client
}

func startSource(c cluster) *source {
	s := &source{cluster: c, model: newModel(access{password: "first", mayRead: true})}
	c.StartNodes(c.Nodes...)
	s.reconnect()
	ctx := bounds.Context(c.T)
	for user, password := range map[string]string{"root": randomhistory.RootPassword, "copier": copierPassword, "ann": "first"} {
		tc.Must(c.T, tc.ErrOf(s.client.UserAdd(ctx, user, password)))
	}
	tc.Must(c.T, tc.ErrOf(s.client.RoleAdd(ctx, "readers")))
	tc.Must(c.T, tc.ErrOf(s.client.RoleGrantPermission(ctx, "readers", secretKey, "", clientv3.PermissionType(clientv3.PermRead))))
	for user, role := range map[string]string{"root": "root", "copier": "root", "ann": "readers"} {
		tc.Must(c.T, tc.ErrOf(s.client.UserGrantRole(ctx, user, role)))
	}
	s.write(keySet{secretKey: {value: "initial"}})
	return s
}

func (s *source) reconnect() {
	if s.client != nil {
		s.client.Close()
	}
	s.client = s.Dial(s.Nodes...)
}

// do repeats a request while the source is unavailable. The given errors say that an earlier attempt took effect.
func (s *source) do(what string, request func(context.Context) error, done ...error) {
	s.T.Helper()
	bounds.Eventually(s.T, what, func(ctx context.Context) error {
		s.T.Helper()
		err := rpctypes.Error(request(ctx))
		if slices.ContainsFunc(done, func(e error) bool { return errors.Is(err, e) }) {
			return nil
		} else if err != nil && !randomhistory.Unavailable(err) {
			s.T.Fatalf("%s: %v", what, err)
		}
		return err
	})
}

// write commits puts and deletions as one revision.
func (s *source) write(changes keySet) {
	s.T.Helper()
	var ops []clientv3.Op
	names := slices.Sorted(maps.Keys(changes))
	for _, key := range names {
		if v := changes[key]; v == (version{}) {
			ops = append(ops, clientv3.OpDelete(key))
		} else {
			ops = append(ops, clientv3.OpPut(key, v.value, clientv3.WithLease(v.lease)))
		}
	}
	once := clientv3.Compare(clientv3.ModRevision(names[0]), "=", s.keys[names[0]].mod)
	s.do("writing", func(ctx context.Context) error { return tc.ErrOf(s.client.Txn(ctx).If(once).Then(ops...).Commit()) })
	s.commit(changes)
}

func (s *source) deletePrefix(prefix string) {
	s.T.Helper()
	s.do("deleting "+prefix, func(ctx context.Context) error { return tc.ErrOf(s.client.Delete(ctx, prefix, clientv3.WithPrefix())) })
	s.commit(s.deletion(func(key string, _ version) bool { return strings.HasPrefix(key, prefix) }))
}

func (s *source) compact() {
	s.T.Helper()
	s.do("compacting", func(ctx context.Context) error { return tc.ErrOf(s.client.Compact(ctx, s.revision())) }, rpctypes.ErrCompacted)
}

// forLeases sends a request for each lease, many at a time.
func (s *source) forLeases(what string, ids []clientv3.LeaseID, done error, request func(context.Context, clientv3.LeaseID) error) {
	s.T.Helper()
	s.do(what, func(ctx context.Context) error {
		var group errgroup.Group
		group.SetLimit(64)
		for _, id := range ids {
			group.Go(func() error {
				if err := rpctypes.Error(request(ctx, id)); !errors.Is(err, done) {
					return err
				}
				return nil
			})
		}
		return group.Wait()
	})
}

// grant returns new leases that outlast the test. Each has its own TTL.
func (s *source) grant(n int) (ids []clientv3.LeaseID) {
	s.T.Helper()
	for range n {
		id := clientv3.LeaseID(len(s.ttl) + 1)
		ids, s.ttl[id] = append(ids, id), 100_000+int64(id)
	}
	s.forLeases("granting", ids, rpctypes.ErrLeaseExist, func(ctx context.Context, id clientv3.LeaseID) error {
		return tc.ErrOf(clientv3.RetryLeaseClient(s.client).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: s.ttl[id]}))
	})
	return ids
}

// revoke takes leases of which at most one has keys, since the order of their revisions would be unknown.
func (s *source) revoke(ids ...clientv3.LeaseID) {
	s.T.Helper()
	s.forLeases("revoking", ids, rpctypes.ErrLeaseNotFound, func(ctx context.Context, id clientv3.LeaseID) error {
		return tc.ErrOf(s.client.Revoke(ctx, id))
	})
	for _, id := range ids {
		s.revoked[id] = true
	}
	s.commit(s.deletion(func(_ string, v version) bool { return s.revoked[v.lease] }))
}

func (s *source) alarm(action pb.AlarmRequest_AlarmAction, kind pb.AlarmType) {
	s.T.Helper()
	s.do(fmt.Sprint(action, " ", kind), func(ctx context.Context) error {
		list, err := s.client.MemberList(ctx)
		if err != nil {
			return err
		}
		id := slices.MinFunc(list.Members, func(a, b *pb.Member) int { return strings.Compare(a.Name, b.Name) }).ID
		return tc.ErrOf(pb.NewMaintenanceClient(s.client.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{Action: action, MemberID: id, Alarm: kind}))
	})
}

func (s *source) setPassword(user, password string) {
	s.T.Helper()
	s.do("changing a password", func(ctx context.Context) error { return tc.ErrOf(s.client.UserChangePassword(ctx, user, password)) })
}

// changeAccess takes a state that differs in one field.
func (s *source) changeAccess(to access) {
	s.T.Helper()
	from := s.currentAccess()
	s.do("changing access", func(ctx context.Context) error {
		switch {
		case to.password != from.password:
			return tc.ErrOf(s.client.UserChangePassword(ctx, "ann", to.password))
		case to.mayRead && !from.mayRead:
			return tc.ErrOf(s.client.UserGrantRole(ctx, "ann", "readers"))
		case from.mayRead && !to.mayRead:
			return tc.ErrOf(s.client.UserRevokeRole(ctx, "ann", "readers"))
		case to.enabled:
			return tc.ErrOf(s.client.AuthEnable(ctx))
		}
		return tc.ErrOf(s.client.AuthDisable(ctx))
	}, rpctypes.ErrRoleNotGranted)
	s.setAccess(to)
	s.reconnect()
}

// check shows that the model is right.
func (s *source) check() {
	s.T.Helper()
	var rev int64
	s.do("reading the revision", func(ctx context.Context) error {
		resp, err := s.client.Get(ctx, secretKey)
		if err == nil {
			rev = resp.Header.Revision
		}
		return err
	})
	if rev != s.revision() {
		s.T.Fatalf("the source has revision %d, and the model %d", rev, s.revision())
	}
	probe := newProber(s.T, s.Nodes[0].Endpoint())
	bounds.Eventually(s.T, "comparing the source with the model", func(ctx context.Context) error {
		return errors.Join(s.checkKeys(ctx, s.client, rev, rev), probe.check(s.currentAccess()))
	})
}
