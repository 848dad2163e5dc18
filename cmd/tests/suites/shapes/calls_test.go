//go:build linux

package shapes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	tc "braid/cmd/tests/testcluster"
)

// call is one row of TestCalls.
type call struct {
	name   string
	writes bool
	// prepare is not measured, and returns what is.
	prepare func(ctx context.Context, c *caller) (do func() error, err error)
}

func reading(name string, do func(ctx context.Context, c *caller) error) call {
	return call{name, false, func(ctx context.Context, c *caller) (func() error, error) {
		return func() error { return do(ctx, c) }, nil
	}}
}

func writing(name string, do func(ctx context.Context, c *caller) error) call {
	c := reading(name, do)
	c.writes = true
	return c
}

const (
	allFolders = "/registry/"
	// resumedWatchers each have a folder of their own.
	resumedWatchers = 2000
)

// apiCalls has the reads first, because they check counts. The compaction ends the history.
var apiCalls = []call{
	reading("Get", ranging(folder(7)+"0", 1)),
	reading("Serializable get", ranging(folder(7)+"0", 1, clientv3.WithSerializable())),
	reading("First of 10,000 keys", ranging(allFolders, 2*folders, clientv3.WithFirstKey()...)),
	reading("Last of 10,000 keys", ranging(allFolders, 2*folders, clientv3.WithLastKey()...)),
	reading("Count of 10,000 keys", ranging(allFolders, 2*folders, clientv3.WithPrefix(), clientv3.WithCountOnly())),
	reading("Page of 500 keys", ranging(allFolders, 2*folders, clientv3.WithPrefix(), clientv3.WithLimit(500))),
	reading("List of 10,000 keys", ranging(allFolders, 2*folders, clientv3.WithPrefix())),
	reading("Serializable list of 10,000 keys", ranging(allFolders, 2*folders, clientv3.WithPrefix(), clientv3.WithSerializable())),
	reading("Stream of 10,000 keys", streamFolders),
	reading("Transaction of 128 gets", func(ctx context.Context, c *caller) error {
		return commitSpread(ctx, c, 1, func(f string) clientv3.Op { return clientv3.OpGet(f + "0") })
	}),
	reading("Transaction of 128 lists", func(ctx context.Context, c *caller) error {
		return commitSpread(ctx, c, 2, func(f string) clientv3.Op { return clientv3.OpGet(f, clientv3.WithPrefix()) })
	}),

	reading("Watch and cancel", func(ctx context.Context, c *caller) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return tc.ErrOf(watch(ctx, c, folder(7), clientv3.WithPrefix()))
	}),
	reading("Resume a wide watcher, 10,000 events", resumeWide()),
	reading("The same with previous values", resumeWide(clientv3.WithPrevKV())),
	reading("Resume 2,000 narrow watchers", resumeNarrow),
	{"Progress of a narrow watcher", false, progressOf(folder(7))},
	{"Progress of a wide watcher", false, progressOf(allFolders)},

	{"Keep-alive", false, afterGrant(keepingAlive)},
	{"Time to live", false, afterGrant(func(ctx context.Context, c *caller, id clientv3.LeaseID) (func() error, error) {
		return func() error { return tc.ErrOf(c.TimeToLive(ctx, id)) }, nil
	})},
	{"Time to live with 20 spread keys", false, afterGrant(listingAttached)},
	reading("List of leases", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.Leases(ctx)) }),

	reading("Status", func(ctx context.Context, c *caller) error {
		return tc.ErrOf(pb.NewMaintenanceClient(c.ActiveConnection()).Status(ctx, &pb.StatusRequest{}))
	}),
	reading("Member list", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.MemberList(ctx)) }),
	reading("Alarm list", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.AlarmList(ctx)) }),
	reading("`/health`", probing("/health", `"true"`)),
	reading("`/readyz`", probing("/readyz", "ok")),
	reading("Auth status", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.AuthStatus(ctx)) }),
	reading("Authenticate", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.Authenticate(ctx, "app", password)) }),
	reading("User list", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.UserList(ctx)) }),
	reading("HashKV", func(ctx context.Context, c *caller) error {
		return tc.ErrOf(pb.NewMaintenanceClient(c.ActiveConnection()).HashKV(ctx, &pb.HashKVRequest{}))
	}),
	reading("Snapshot", func(ctx context.Context, c *caller) error {
		r, err := c.Snapshot(ctx)
		if err != nil {
			return err
		}
		return errors.Join(tc.ErrOf(io.Copy(io.Discard, r)), r.Close())
	}),

	writing("Put", func(ctx context.Context, c *caller) error { return tc.ErrOf(c.Put(ctx, folder(7)+"put", smallValue)) }),
	writing("128 spread puts, and deleting the keys", putAndDelete()),
	writing("128 spread puts, and deleting their prefixes", putAndDelete(clientv3.WithPrefix())),
	writing("Grant, put and revoke", func(ctx context.Context, c *caller) error {
		lease, err := c.Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		return errors.Join(tc.ErrOf(c.Put(ctx, folder(7)+"leased", "", clientv3.WithLease(lease.ID))), tc.ErrOf(c.Revoke(ctx, lease.ID)))
	}),
	{"Lock and unlock", true, func(ctx context.Context, c *caller) (func() error, error) {
		session, err := concurrency.NewSession(c.Client, concurrency.WithContext(ctx), concurrency.WithTTL(leaseTTL))
		if err != nil {
			return nil, err
		}
		m := concurrency.NewMutex(session, folder(7)+"lock")
		return func() error { return errors.Join(m.Lock(ctx), m.Unlock(ctx)) }, nil
	}},
	writing("Add and delete a role", func(ctx context.Context, c *caller) error {
		return errors.Join(tc.ErrOf(c.RoleAdd(ctx, "role")), tc.ErrOf(c.RoleDelete(ctx, "role")))
	}),
	writing("Put and compact", func(ctx context.Context, c *caller) error {
		resp, err := c.Put(ctx, folder(7)+"put", smallValue)
		if err != nil {
			return err
		}
		return tc.ErrOf(c.Compact(ctx, resp.Header.Revision))
	}),
}

func ranging(key string, count int, opts ...clientv3.OpOption) func(context.Context, *caller) error {
	return func(ctx context.Context, c *caller) error {
		resp, err := c.Get(ctx, key, opts...)
		if err != nil {
			return err
		}
		return expect("keys", int(resp.Count), count)
	}
}

func streamFolders(ctx context.Context, c *caller) error {
	stream, err := pb.NewKVClient(c.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte(allFolders), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(allFolders))})
	for keys := 0; err == nil; {
		var chunk *pb.RangeStreamResponse
		chunk, err = stream.Recv()
		if errors.Is(err, io.EOF) {
			return expect("keys", keys, 2*folders)
		}
		keys += len(chunk.GetRangeResponse().GetKvs())
	}
	return err
}

// commitSpread runs a transaction with an operation in each of 128 folders. Each must read or delete so many keys.
func commitSpread(ctx context.Context, c *caller, keys int, op func(folder string) clientv3.Op) error {
	ops := make([]clientv3.Op, txnOps)
	for i := range ops {
		ops[i] = op(folder(i * folders / txnOps))
	}
	resp, err := c.Txn(ctx).Then(ops...).Commit()
	if err != nil {
		return err
	}
	for _, r := range resp.Responses {
		err = errors.Join(err, expect("keys", int(r.GetResponseRange().GetCount()+r.GetResponseDeleteRange().GetDeleted()), keys))
	}
	return err
}

func putAndDelete(opts ...clientv3.OpOption) func(context.Context, *caller) error {
	return func(ctx context.Context, c *caller) error {
		return errors.Join(
			commitSpread(ctx, c, 0, func(f string) clientv3.Op { return clientv3.OpPut(f+"scratch", "") }),
			commitSpread(ctx, c, 1, func(f string) clientv3.Op { return clientv3.OpDelete(f+"scratch", opts...) }))
	}
}

func resumeWide(opts ...clientv3.OpOption) func(context.Context, *caller) error {
	return func(ctx context.Context, c *caller) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return receive(c.Watch(ctx, allFolders, append(opts, clientv3.WithPrefix(), clientv3.WithRev(c.history+1))...), 2*folders)
	}
}

// resumeNarrow uses one stream, on which clientv3 creates the watchers in turn.
func resumeNarrow(ctx context.Context, c *caller) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watches := make([]clientv3.WatchChan, scaled(resumedWatchers))
	for i := range watches {
		watches[i] = c.Watch(ctx, folder(i*folders/len(watches)), clientv3.WithPrefix(), clientv3.WithRev(c.history+1))
	}
	for _, ch := range watches {
		err = errors.Join(err, receive(ch, 2))
	}
	return err
}

func progressOf(prefix string) func(context.Context, *caller) (func() error, error) {
	return func(ctx context.Context, c *caller) (func() error, error) {
		ch, err := watch(ctx, c, prefix, clientv3.WithPrefix())
		return func() error { return awaitProgress(ctx, c, ch) }, err
	}
}

func afterGrant(prepare func(context.Context, *caller, clientv3.LeaseID) (func() error, error)) func(context.Context, *caller) (func() error, error) {
	return func(ctx context.Context, c *caller) (func() error, error) {
		lease, err := c.Grant(ctx, leaseTTL)
		if err != nil {
			return nil, err
		}
		return prepare(ctx, c, lease.ID)
	}
}

func keepingAlive(ctx context.Context, c *caller, id clientv3.LeaseID) (func() error, error) {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	return func() error {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
			return err
		}
		resp, err := stream.Recv()
		return errors.Join(err, expect("seconds", int(resp.GetTTL()), leaseTTL))
	}, err
}

func listingAttached(ctx context.Context, c *caller, id clientv3.LeaseID) (do func() error, err error) {
	const keys = 20
	for i := range keys {
		err = errors.Join(err, tc.ErrOf(c.Put(ctx, folder(i*folders/keys)+"attached", "", clientv3.WithLease(id))))
	}
	return func() error {
		resp, err := c.TimeToLive(ctx, id, clientv3.WithAttachedKeys())
		if err != nil {
			return err
		}
		return expect("keys", len(resp.Keys), keys)
	}, err
}

func probing(path, want string) func(context.Context, *caller) error {
	return func(ctx context.Context, c *caller) error {
		body, err := tc.Fetch(ctx, nil, c.store.entries[0].ClientURL()+path)
		if err == nil && !strings.Contains(body, want) {
			return fmt.Errorf("%s: %s", path, body)
		}
		return err
	}
}

// awaitProgress repeats the request as kube-apiserver does, because a member may drop it.
func awaitProgress(ctx context.Context, c *caller, ch clientv3.WatchChan) error {
	for {
		if err := c.RequestProgress(ctx); err != nil {
			return err
		}
		select {
		case resp := <-ch:
			if !resp.IsProgressNotify() {
				return fmt.Errorf("got %+v, want progress", resp)
			}
			return nil
		case <-time.After(100 * time.Millisecond):
		}
	}
}
