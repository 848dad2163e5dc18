package pitr

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

// restoreWith is restore, and expects a message. An empty one expects no warning about users or leases.
func (r *repository) restoreWith(message string, args ...string) *cluster {
	r.t.Helper()
	c := newBraid(r.t, 1)
	out := r.run("restore", append(args, "--data-dir", c.Nodes[0].DataDir())...)
	if !strings.Contains(out, message) || message == "" && strings.Contains(out, "unknown") {
		r.t.Errorf("the restore printed %q, want %q", out, message)
	}
	return c.start()
}

// expectAnonymous checks whether a client without credentials can read, and wipes the cluster.
func (c *cluster) expectAnonymous(admitted bool) {
	c.T.Helper()
	defer c.wipe()
	client := tc.Dial(c.T, clientv3.Config{Endpoints: c.Endpoints()})
	if _, err := client.Get(c.T.Context(), "secret"); admitted && err != nil || !admitted && !errors.Is(err, rpctypes.ErrUserEmpty) {
		c.T.Errorf("an anonymous read returned %v; want it admitted: %t", err, admitted)
	}
}

// eachWriter runs a test with a repository that this build writes, and with one that release 0.3 writes.
func eachWriter(t *testing.T, test func(t *testing.T, writer, r *repository)) {
	for _, name := range []string{"current", "released"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRepository(t)
			writer := *r
			if name == "released" {
				writer.bin = tc.OldRelease(t, firstWithRepositories)
			}
			test(t, &writer, r)
		})
	}
}

// lockOut enables authentication under a backup with a wrong password, and puts and deletes a secret. It returns the
// secret's revision.
func lockOut(source *cluster, r *repository) int64 {
	t := r.t
	b := r.backup(source, "--user=root:wrong").await(source.put("public", "1"))
	tc.Must(t, randomhistory.EnableAuth(t.Context(), source.client))
	rev := source.put("secret", "1")
	tc.Value(source.client.Delete(t.Context(), "secret"))(t)
	bounds.Eventually(t, "the denial", func(context.Context) error {
		if !strings.Contains(b.Output(), "authentication failed") || r.bin == "" && !strings.Contains(r.run("restore", "--list"), "are unknown") {
			return errors.New("the backup has not been denied")
		}
		return nil
	})
	if b.stop(); r.bin == "" && !strings.Contains(b.Output(), "restart the backup with a --user") {
		t.Errorf("the denied backup gave no advice:\n%s", b.Output())
	}
	return rev
}

// catchUp runs a backup until it has stored the source's present users.
func catchUp(source *cluster, r *repository) {
	t := r.t
	b, state := r.backup(source).await(source.put("public", "2")), tc.Value(source.client.AuthStatus(t.Context()))(t)
	want := fmt.Sprintf(`"auth":{"Enabled":%t,"Revision":%d}`, state.Enabled, state.AuthRevision)
	bounds.Eventually(t, "the users", func(context.Context) error {
		if !strings.Contains(r.checkpoints(), want) {
			return fmt.Errorf("no checkpoint has %s", want)
		}
		return nil
	})
	b.stop()
}

func TestUsersAfterLockOut(t *testing.T) {
	t.Parallel()
	eachWriter(t, func(t *testing.T, writer, r *repository) {
		source := newBraid(t, 1).start()
		rev := lockOut(source, writer)
		if writer.bin == "" {
			r.refusesRestore("--accept-unknown-users")
			r.restoreWith("restored the last known ones", "--accept-unknown-users").expectAnonymous(true)
		}
		catchUp(source, writer)
		c := r.restoreWith("restored the next known ones, with authentication enabled", toRevision(rev))
		c.expect("public=1 secret=1")
		c.expectAnonymous(false)
	})
}

func TestAuthIsDisabledAfterDenial(t *testing.T) {
	t.Parallel()
	source, r := newBraid(t, 1).start(), newRepository(t)
	rev := lockOut(source, r)
	tc.Value(source.client.AuthDisable(t.Context()))(t)
	catchUp(source, r)
	r.refusesRestore("the next known ones have authentication disabled", toRevision(rev))
	r.restoreWith("with authentication disabled", toRevision(rev), "--accept-unknown-users").expectAnonymous(true)
	r.restoreWith("").expectAnonymous(true)
}

func TestLeasesGrantedWhileStopped(t *testing.T) {
	t.Parallel()
	eachWriter(t, func(t *testing.T, writer, r *repository) {
		const leases = 3000
		ctx, source := t.Context(), newBraid(t, 1, "--unsafe-no-fsync").start()
		writer.backup(source).await(source.put("k", "")).stop()
		// each calls f for every id. The TTL is an hour more than the id.
		each := func(f func(id int64) error) {
			var group errgroup.Group
			group.SetLimit(64)
			for id := range int64(leases) {
				group.Go(func() error { return f(id + 1) })
			}
			tc.Must(t, group.Wait())
		}
		each(func(id int64) error { return source.grantWithKey(id, 3600+id) })
		target := source.revision()
		tc.Value(source.client.Revoke(ctx, 0x2a))(t)
		b := writer.backup(source).await(source.revision())
		bounds.Eventually(t, "the TTLs", func(context.Context) error { // release 0.3 leaves some to its first poll
			out := r.run("restore", toRevision(target), "--data-dir", filepath.Join(t.TempDir(), "data"))
			if !strings.Contains(out, "the TTL of 1 lease is unknown, and is now 60 seconds: 000000000000002a\n") {
				return errors.New(out)
			}
			return nil
		})
		b.stop()
		c := r.restore(toRevision(target))
		each(func(id int64) error {
			resp, err := c.client.TimeToLive(ctx, clientv3.LeaseID(id))
			if err == nil && id != 0x2a && resp.GrantedTTL != 3600+id {
				err = fmt.Errorf("lease %d has TTL %d", id, resp.GrantedTTL)
			}
			return err
		})
	})
}

func (c *cluster) grantWithKey(id, ttl int64) error {
	_, err := clientv3.RetryLeaseClient(c.client).LeaseGrant(c.T.Context(), &pb.LeaseGrantRequest{ID: id, TTL: ttl})
	if err == nil {
		_, err = c.client.Put(c.T.Context(), fmt.Sprint("leased/", id), "", clientv3.WithLease(clientv3.LeaseID(id)))
	}
	return err
}

func TestLeaseIsGrantedAgain(t *testing.T) {
	t.Parallel()
	ctx, source, r := t.Context(), newBraid(t, 1).start(), newRepository(t)
	b := r.backup(source).await(source.put("k", ""))
	targets := map[int64]int64{}
	for _, ttl := range []int64{1000, 2000, 3000} {
		if len(targets) > 0 {
			tc.Value(source.client.Revoke(ctx, 7))(t)
		}
		tc.Must(t, source.grantWithKey(7, ttl))
		targets[ttl] = source.revision()
		b.await(source.put("k", ""))
	}
	b.stop()
	for ttl, rev := range targets {
		c := r.restoreWith("", toRevision(rev))
		if got := tc.Value(c.client.TimeToLive(ctx, 7))(t).GrantedTTL; got != ttl {
			t.Errorf("the lease has TTL %d, want %d", got, ttl)
		}
		c.wipe()
	}
}

// The repository knows nothing of the first restore.
func TestSecondRestoreIsAboveTheFirst(t *testing.T) {
	t.Parallel()
	source, r := newBraid(t, 1).start(), newRepository(t)
	early := source.put("k", "1")
	r.backup(source).await(early).await(source.put("k", "2")).stop()
	first := r.restore()
	seen := first.put("k", "3")
	second := newBraid(t, 1)
	if out := r.run("restore", toRevision(early), "--data-dir", second.Nodes[0].DataDir()); strings.Contains(out, "they may have seen") {
		t.Errorf("the restore printed %q", out)
	}
	if got := second.start().revision(); got <= seen {
		t.Errorf("restored revision %d, and clients have seen %d", got, seen)
	}
	r.backup(first, "--new-timeline").await(seen).stop()
	third := newBraid(t, 1)
	r.run("restore", toRevision(early), "--timeline=1", "--bump-revision=1000000000", "--data-dir", third.Nodes[0].DataDir())
	if got := third.start().revision(); got <= seen {
		t.Errorf("a small bump restored revision %d, and clients have seen %d", got, seen)
	}
}
