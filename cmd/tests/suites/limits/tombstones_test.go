package limits

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

var (
	smallDiskBytes  = flag.Int64("small-disk-bytes", 32e6, "size of the last member's tmpfs in TestDiskFullOfSmallValues")
	smallValueBytes = flag.Int("small-value-bytes", 100, "size of a value in TestDiskFullOfSmallValues")
)

// fillToNoSpace returns the number of keys that it wrote. They end in an id, so their tombstones compress little.
func fillToNoSpace(t *testing.T, cli *clientv3.Client, opts ...clientv3.OpOption) (keys int) {
	for full := false; !full; {
		var ops []clientv3.Op
		for i := range 128 {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("%s-%x", fillKey("k/", keys+i), fillValue(-keys-i, 16)), fillValue(keys+i, *smallValueBytes), opts...))
		}
		bounds.Eventually(t, "a transaction", func(ctx context.Context) error {
			_, err := cli.Txn(ctx).Then(ops...).Commit()
			if full = errors.Is(err, rpctypes.ErrNoSpace); full {
				return nil
			}
			return err
		})
		if !full {
			keys += len(ops)
		}
	}
	t.Logf("NOSPACE after %d keys", keys)
	return keys
}

var keysThatFit = regexp.MustCompile(`at most (\d+) keys`)

// followRunbook deletes the prefix as docs/operations/disk-space.md says, and returns the number of rounds.
func followRunbook(t *testing.T, c *tc.Cluster, cli *clientv3.Client) (rounds int) {
	ctx := bounds.Context(t)
	for done := false; !done; {
		rounds++
		resp, err := cli.Delete(ctx, "k/", clientv3.WithPrefix())
		if done = err == nil; !done {
			match := keysThatFit.FindStringSubmatch(err.Error())
			if match == nil {
				tc.Must(t, err)
			}
			var limit int64
			limit, err = strconv.ParseInt(match[1], 10, 64)
			tc.Must(t, err)
			var page *clientv3.GetResponse
			page, err = cli.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(limit))
			tc.Must(t, err)
			resp, err = cli.Delete(ctx, "k/", clientv3.WithRange(string(page.Kvs[len(page.Kvs)-1].Key)))
			tc.Must(t, err)
		}
		t.Logf("deleted %d keys", resp.Deleted)
		_, err = cli.Compact(ctx, resp.Header.Revision)
		if !done || !errors.Is(err, rpctypes.ErrCompacted) { // an expiry may have left nothing to delete
			tc.Must(t, err)
		}
		for _, endpoint := range c.Endpoints() {
			_, err := cli.Defragment(ctx, endpoint)
			tc.Must(t, err)
		}
	}
	return rounds
}

// TestDiskFullOfSmallValues fills the last member's disk with keys whose tombstones would not fit. Requests go to
// the first member.
func TestDiskFullOfSmallValues(t *testing.T) {
	for _, leased := range []bool{false, true} {
		t.Run(map[bool]string{false: "delete", true: "expiry"}[leased], func(t *testing.T) {
			c := newCluster(t, *diskNodes)
			last := c.Nodes[len(c.Nodes)-1]
			mountDisks(c, *smallDiskBytes, last)
			start(t, c)
			cli := newClient(t, c.Nodes[0].Endpoint())
			var keys int
			if leased {
				keys = fillAndExpire(t, cli)
			} else {
				keys = fillToNoSpace(t, cli)
			}
			tc.Must(t, last.Kill())
			start(t, last)
			bounds.Eventually(t, "a count", func(ctx context.Context) error {
				resp, err := cli.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				if err == nil && resp.Count != int64(keys) {
					t.Fatalf("%d of %d keys are left", resp.Count, keys)
				}
				return err
			})
			if rounds := followRunbook(t, c, cli); rounds == 1 {
				t.Error("the whole deletion fit, so the disk is too large for this test")
			}
			bounds.Eventually(t, "a put after disarming", func(ctx context.Context) error {
				leases, err := cli.Leases(ctx)
				if err == nil && len(leases.Leases) > 0 {
					err = errors.New("the lease has not expired")
				}
				if err == nil {
					_, err = cli.AlarmDisarm(ctx, &clientv3.AlarmMember{})
				}
				if err == nil {
					_, err = cli.Put(ctx, "k", "v")
				}
				return err
			})
		})
	}
}

// fillAndExpire attaches all keys to one lease, and waits for the alarm that its postponed expiry raises.
func fillAndExpire(t *testing.T, cli *clientv3.Client) (keys int) {
	lease, err := cli.Grant(t.Context(), 5)
	tc.Must(t, err)
	alive, abandon := context.WithCancel(t.Context())
	defer abandon()
	tc.Must(t, tc.ErrOf(cli.KeepAlive(alive, lease.ID)))
	keys = fillToNoSpace(t, cli, clientv3.WithLease(lease.ID))
	abandon()
	tc.Must(t, tc.ErrOf(cli.AlarmDisarm(t.Context(), &clientv3.AlarmMember{})))
	bounds.Eventually(t, "the alarm of the expiry", func(ctx context.Context) error {
		ttl, err := cli.TimeToLive(ctx, lease.ID)
		if err != nil {
			return err
		}
		alarms, err := cli.AlarmList(ctx)
		if err == nil && (ttl.TTL > 0 || len(alarms.Alarms) == 0) {
			err = errors.New("no alarm")
		}
		return err
	})
	return keys
}
