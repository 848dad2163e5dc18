package pitr

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

func TestToTime(t *testing.T) {
	ctx := t.Context()
	source, r := newBraid(t, 1).start(), newRepository(t)
	tc.Value(source.client.UserAdd(ctx, "alice", "password"))(t)
	b := r.backup(source).await(source.put("k", "1"))
	first := b.awaitNow()
	// A change of users has no revision.
	tc.Value(source.client.UserDelete(ctx, "alice"))(t)
	users := func(args ...string) []string {
		c := r.restore(args...)
		defer c.wipe()
		c.expect("k=1")
		return tc.Value(c.client.UserList(ctx))(t).Users
	}
	bounds.Eventually(t, "the user's deletion", func(context.Context) error {
		if got := users(toTime(b.awaitNow())); len(got) > 0 {
			return fmt.Errorf("restored the users %q", got)
		}
		return nil
	})
	second := b.await(source.put("k", "2")).awaitNow() // a revision counts from when the backup has seen it
	b.await(source.put("k", "3")).stop()
	if got := users(toTime(first)); fmt.Sprint(got) != "[alice]" {
		t.Errorf("restored the users %q", got)
	}
	r.expect("k=2", toTime(second))
	// Members compare this id, and the two states have the same revision.
	id := func(target string) (record struct{ ID uint64 }) {
		dir := filepath.Join(t.TempDir(), "data")
		r.run("restore", target, "--data-dir", dir)
		tc.Must(t, json.Unmarshal(tc.Value(os.ReadFile(filepath.Join(dir, "restored.json")))(t), &record))
		return record
	}
	if id(toTime(first)) == id(toRevision(2)) {
		t.Error("members with and without the user would accept each other")
	}
	r.refusesRestore("after the end of timeline 1", toTime(second.AddDate(0, 0, 1)))
	r.refusesRestore("before the oldest full backup", toTime(second.AddDate(0, 0, -1)))
}

func TestRevisionOfTheFullBackupIsWhole(t *testing.T) {
	ctx := t.Context()
	source, r := newBraid(t, 1, "--region-split-keys=b").start(), newRepository(t)
	source.put("b", "old")
	rev := tc.Value(source.client.Txn(ctx).Then(clientv3.OpPut("c", "1"), clientv3.OpDelete("b"), clientv3.OpPut("a", "2")).Commit())(t).Header.Revision
	r.backup(source).await(rev).stop()
	c := r.restore("--keep-revision")
	var got []string
	for _, e := range (<-c.client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(rev))).Events {
		got = append(got, fmt.Sprintf("%v %s", e.Type, e.Kv.Key))
	}
	if fmt.Sprint(got) != "[PUT c DELETE b PUT a]" || c.put("d", "") != rev+1 {
		t.Errorf("revision %d has %q, and the cluster is at %d", rev, got, c.revision())
	}
}

func TestLeases(t *testing.T) {
	tc.SkipIfShort(t)
	ctx := t.Context()
	source, r := newBraid(t, 1, "--region-split-keys=c,f").start(), newRepository(t)
	grant := func(ttl int64) clientv3.LeaseID { return tc.Value(source.client.Grant(ctx, ttl))(t).ID }
	old, revoked := grant(1000), grant(2000)
	for _, key := range []string{"a", "d", "g"} {
		source.put(key, "old", clientv3.WithLease(old))
	}
	source.put("b", "revoked", clientv3.WithLease(revoked))
	r.backup(source).await(source.revision()).stop()

	// While the backup is stopped, one lease ends, one begins, and one does both.
	fresh, unlisted := grant(3000), grant(4000)
	tc.Value(source.client.Revoke(ctx, revoked))(t)
	source.put("d", "fresh", clientv3.WithLease(fresh))
	source.put("g", "free")
	source.put("h", "old", clientv3.WithLease(old))
	target := source.put("u", "unlisted", clientv3.WithLease(unlisted))
	tc.Value(source.client.Revoke(ctx, unlisted))(t)
	r.backup(source).await(source.revision()).stop()

	for _, args := range [][]string{nil, {"--keep-revision"}} {
		c := newBraid(t, 1)
		if out := r.run("restore", append(args, toRevision(target), "--data-dir", c.Nodes[0].DataDir())...); !strings.Contains(out, "the TTL of 1 lease is unknown") {
			t.Errorf("the restore printed %q", out)
		}
		c.start().expect("a=old d=fresh g=free h=old u=unlisted")
		for _, step := range []struct {
			id   clientv3.LeaseID
			ttl  int64
			left string
		}{{unlisted, 60, "a=old d=fresh g=free h=old"}, {old, 1000, "d=fresh g=free"}, {fresh, 3000, "g=free"}} {
			if ttl := tc.Value(c.client.TimeToLive(ctx, step.id))(t).GrantedTTL; ttl != step.ttl {
				t.Errorf("a lease has TTL %d, want %d", ttl, step.ttl)
			}
			tc.Value(c.client.Revoke(ctx, step.id))(t)
			c.expect(step.left)
		}
		c.wipe()
	}
}

// The repository gets more revisions and full backups between the members' restores.
func TestMembersAgreeWhileTheRepositoryGrows(t *testing.T) {
	tc.SkipIfShort(t)
	ctx := t.Context()
	source, r := newBraid(t, 1, "--region-split-keys=c,e,g").start(), newRepository(t)
	lease := tc.Value(source.client.Grant(ctx, 1000))(t).ID
	b := r.backup(source, "--full-interval=1s").await(source.put("a", "1", clientv3.WithLease(lease)))
	for _, key := range []string{"d", "f", "h", "z"} {
		source.put(key, "1", clientv3.WithLease(lease))
	}
	target := source.put("d", "2")
	b.await(source.put("later", ""))

	for _, tt := range []struct {
		size        int
		flags, node []string
		output      string
	}{
		{4, []string{"--region-replicas=3", "--region-split-keys=y"}, nil, "of 5 ranges"},
		{3, []string{"--single-group", "--keep-revision"}, []string{"--single-group"}, "with 5 keys"},
	} {
		c := newBraid(t, tt.size, tt.node...)
		r.refusesRestore("all members need the same target", "--name=n1", "--initial-cluster="+c.Nodes[0].InitialCluster)
		point := []string{toRevision(target)}
		for i, n := range c.Nodes {
			out := r.run("restore", append(append(point, tt.flags...), "--data-dir", n.DataDir(), "--name", n.Name, "--initial-cluster", n.InitialCluster)...)
			if !strings.Contains(out, tt.output) {
				t.Errorf("the restore printed %q", out)
			}
			if i == 1 {
				point = strings.Fields(regexp.MustCompile(`pass: (.*)`).FindStringSubmatch(out)[1])
			}
			rev := source.put("later", n.Name)
			bounds.Eventually(t, "a new full backup", func(context.Context) error {
				if fulls := r.list()[0].FullBackups; fulls[len(fulls)-1].Revision < rev {
					return fmt.Errorf("no full backup of revision %d", rev)
				}
				return nil
			})
		}
		c.start().expect("a=1 d=2 f=1 h=1 z=1")
		hashes := map[uint32]bool{}
		for _, endpoint := range c.Endpoints() {
			hashes[tc.Value(c.client.HashKV(ctx, endpoint, 0))(t).Hash] = true
		}
		if len(hashes) != 1 {
			t.Errorf("the members have the hashes %v", hashes)
		}
		tc.Value(c.client.Revoke(ctx, lease))(t)
		c.expect("d=2")
		c.wipe()
	}
}

func TestRetention(t *testing.T) {
	source, r := newBraid(t, 1).start(), newRepository(t)
	first := source.put("k", "old")
	b := r.backup(source, "--full-interval=1s", "--retention=2s").await(first)
	var rev int64
	bounds.Eventually(t, "the retention", func(context.Context) error {
		rev = source.put("k", "new")
		if fulls := len(objects(t, r, "full/*")); r.list()[0].FromRevision < first+20 || fulls > 5 {
			return fmt.Errorf("%d full backups are stored: %+v", fulls, r.list())
		}
		return nil
	})
	b.await(rev).stop()
	r.run("backup", "--verify")
	r.expect("k=new", toRevision(r.list()[0].FromRevision))
	r.refusesRestore("before the oldest full backup", toRevision(first))
}
