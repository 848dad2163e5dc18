package standby

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// TestRetiredLeaseStaysRetired follows a restored source, in which one of the old ids is granted again.
func TestRetiredLeaseStaysRetired(t *testing.T) {
	inShort(t)
	const ttl = 3600
	source, backup := startSource(t, braid, 1), filepath.Join(t.TempDir(), "backup")
	retired, reused := source.grant(ttl), source.grant(ttl)
	source.put("a", "", clientv3.WithLease(retired))
	source.Braid("backup", backup).Succeeds()
	source.KillNodes(source.Nodes...)
	source.Wipe(source.Nodes...)
	bounds.Run(t, tc.Braid(t), "restore", backup, "--data-dir="+source.Nodes[0].DataDir()).Succeeds()
	source.StartAll()
	source.put("b", "")

	s := startStandby(source, 1)
	fresh := source.grant(ttl)
	s.awaitLeases(3)
	err := grantID(bounds.Context(t), source.KV().ActiveConnection(), int64(reused), ttl)
	if err != nil {
		t.Errorf("granting a retired id: %v", err)
	}
	s.promoteNow().Succeeds()
	for id, want := range map[clientv3.LeaseID]error{retired: rpctypes.ErrLeaseNotFound, reused: nil, fresh: nil} {
		bounds.Eventually(t, "a response to a renewal", func(ctx context.Context) error {
			_, err = s.KV().KeepAliveOnce(ctx, id)
			if err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
				return fmt.Errorf("lease %x: %w", id, err)
			}
			return nil
		})
		if !errors.Is(err, want) {
			t.Errorf("renewing lease %x: %v, want %v", id, err, want)
		}
	}
	if s.get("a").Count != 1 {
		t.Error("the key of the retired lease is gone")
	}
}
