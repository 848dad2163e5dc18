package pitr

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// The source was itself restored, and one of its old ids is granted again after the full backup.
func TestCopiesKeepALeaseRetired(t *testing.T) {
	const ttl = 3600
	ctx, lost := t.Context(), newBraid(t, 1).start()
	retired, reused := tc.Value(lost.client.Grant(ctx, ttl))(t).ID, tc.Value(lost.client.Grant(ctx, ttl))(t).ID
	lost.put("old", "", clientv3.WithLease(retired))
	source, r, oneOff := lost.snapshot().restore(), newRepository(t), newRepository(t)
	b := r.backup(source).await(source.put("start", ""))
	tc.Value(pb.NewLeaseClient(source.client.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(reused), TTL: ttl}))(t)
	source.put("/a/retired", "", clientv3.WithLease(retired))
	target := source.put("/a/reused", "", clientv3.WithLease(reused))
	b.await(target).stop()
	oneOff.run("backup", "--endpoints", source.Endpoints()[0])

	check := func(name string, c *cluster) {
		for id, want := range map[clientv3.LeaseID]error{retired: rpctypes.ErrLeaseNotFound, reused: nil} {
			if _, err := c.client.KeepAliveOnce(ctx, id); !errors.Is(err, want) {
				t.Errorf("%s: renewing lease %x: %v, want %v", name, id, err, want)
			}
		}
		c.expect("/a/retired= /a/reused= old= start=")
	}
	forEtcd := &repository{t: t, location: r.etcdSnapshot().File}
	for name, from := range map[string]*repository{"repository": r, "backup": oneOff, "snapshot": source.snapshot(), "etcd snapshot": forEtcd} {
		c := from.restore("--keep-revision")
		check(name, c)
		c.wipe()
	}

	// A grant of the retired id would delete the key outside the prefix.
	tc.Value(source.client.Delete(ctx, "/a/", clientv3.WithPrefix()))(t)
	r.run("restore", toRevision(target), "--prefix=/a/", "--yes", "--endpoints", source.Endpoints()[0])
	check("prefix", source)

	r.bin = tc.Value(tc.Value(etcdbin.FindRelease(etcdbin.Previous))(t).Binary())(t)
	if l := tc.Value(r.restore("--keep-revision").client.TimeToLive(ctx, retired))(t); l.GrantedTTL != ttl {
		t.Errorf("the previous release restored the lease as %+v", l)
	}
}
