package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/rewind"
	"braid/mvcc"
)

// sharedNode is a node whose prefix /a/ is restored.
type sharedNode struct {
	*clientv3.Client
	t   *testing.T
	url string
}

func startSharedNode(t *testing.T, flags ...string) *sharedNode {
	n := newRealNode(t, "http", append(flags, "--unsafe-no-fsync")...)
	n.start()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{n.client}, Logger: zap.NewNop()})
	s := &sharedNode{c, t, n.client}
	s.ok(nil, err)
	t.Cleanup(func() { c.Close() })
	return s
}

func (s *sharedNode) ok(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *sharedNode) put(key, value string, options ...clientv3.OpOption) int64 {
	s.t.Helper()
	resp, err := s.Put(s.t.Context(), key, value, options...)
	s.ok(nil, err)
	return resp.Header.Revision
}

// state lists the values and leases under /a/, and everything about the other keys.
func (s *sharedNode) state() (inside, outside string) {
	resp, err := s.Get(s.t.Context(), "", clientv3.WithPrefix())
	s.ok(nil, err)
	for _, kv := range resp.Kvs {
		if strings.HasPrefix(string(kv.Key), "/a/") {
			inside += fmt.Sprintf("%q=%.9s(%d) %x\n", kv.Key, kv.Value, len(kv.Value), kv.Lease)
		} else {
			outside += fmt.Sprintf("%q=%s %d %x\n", kv.Key, kv.Value, kv.ModRevision, kv.Lease)
		}
	}
	return inside, outside
}

func (s *sharedNode) scramble(random *rand.Rand, leases ...clientv3.LeaseID) {
	for range 150 {
		key := []string{"/a/", "/a/", "/a/\xff", "/a", "/a.", "/a0"}[random.IntN(6)] + []string{"", fmt.Sprint(random.IntN(40))}[min(1, random.IntN(9))]
		if random.IntN(4) == 0 {
			s.ok(s.Delete(s.t.Context(), key))
		} else {
			s.put(key, strings.Repeat(fmt.Sprint(random.IntN(9)), random.IntN(3)*1000), clientv3.WithLease(leases[random.IntN(len(leases))]))
		}
	}
}

// txnFault replaces the sending of a restore's transactions.
type txnFault func(req *pb.TxnRequest, send func() error) error

func TestRestorePrefix(t *testing.T) {
	if testing.Short() {
		t.Skip("restores a random history many times")
	}
	t.Parallel()
	ctx, giveUp := context.WithTimeout(t.Context(), 5*time.Minute)
	defer giveUp()
	random := rand.New(rand.NewPCG(1, 2))
	audit := filepath.Join(t.TempDir(), "audit.log")
	s := startSharedNode(t, "--audit-log="+audit, "--region-split-keys=/a,/a/2,/a0,/b", "--max-txn-ops=20", "--max-request-bytes=9000")
	dir := filepath.Join(t.TempDir(), "repository")
	const lost, kept = 7, 8
	for _, id := range []int64{lost, kept} {
		s.ok(pb.NewLeaseClient(s.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 100 * id}))
	}
	s.scramble(random, 0, lost, kept)
	backup := program(t, "real", "backup", dir, "--continuous", "--interval=20ms", "--work-dir", t.TempDir(), "--endpoints", s.url)
	s.ok(nil, backup.Start())
	stop := func() { _ = backup.Process.Kill(); _ = backup.Wait() } // killed, perhaps twice
	t.Cleanup(stop)
	var repo *repository.Reader
	await := func(rev int64) {
		s.ok(nil, until(ctx, func() (_ bool, err error) {
			repo, err = repository.Open(ctx, objstore.Dir(dir), objstore.Keys{})
			return err == nil && len(repo.Restorable()) > 0 && repo.Newest() >= mvcc.Revision(rev), nil
		}))
	}
	await(1)
	s.scramble(random, 0, 0, lost, kept)
	s.put("/a/leased", "x", clientv3.WithLease(lost))
	// The largest value that a put may have does not fit into a transaction.
	for size := 9000; ; size-- {
		if _, err := s.Put(ctx, "/a/large", strings.Repeat("x", size)); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
			s.ok(nil, err)
			break
		}
	}
	target := s.put("/a/k", "then")
	want, _ := s.state()
	s.ok(s.Revoke(ctx, lost))
	s.ok(s.Delete(ctx, "/a/large"))
	s.scramble(random, 0, kept)
	await(s.put("/a/new\n\x1b[2J\u202e\xff\"", "x"))
	stop()

	run := func(at *sharedNode, wantStatus int, wantText, flags string) string {
		t.Helper()
		if !strings.Contains(flags, "--prefix") {
			flags += " --prefix /a/"
		}
		status, stdout, stderr := runLine(fmt.Sprintf("restore %s --to-revision %d --endpoints %s %s", dir, target, at.url, flags))
		if status != wantStatus || !strings.Contains(stdout+stderr, wantText) {
			t.Fatalf("%s: status %d, want %d and %q:\n%s%s", flags, status, wantStatus, wantText, stdout, stderr)
		}
		return stdout
	}
	before, others := s.state()
	expect := func(want string) {
		t.Helper()
		if inside, outside := s.state(); inside != want || outside != others {
			t.Fatalf("the prefix has\n%s\nwant\n%s\nother keys are unchanged: %t", inside, want, outside == others)
		}
	}
	listed := run(s, exitOK, `delete "/a/new\n\x1b[2J\u202e\xff\""`, "--dry-run --yes")
	run(s, exitOK, "0 to create, 0 to update, 1 to delete", `--dry-run --prefix /a/new\n\x1b`)
	run(s, exitError, "not confirmed", "")
	run(s, exitError, `no key has the prefix "/typo/"`, "--yes --prefix /typo/")
	run(s, exitError, `pass "/a/"`, "--yes --prefix /a")
	run(s, exitError, "--list shows", "--yes --to-revision 99999")
	expect(before)
	for _, at := range []string{"2001-01-01T00:00:00Z", "2201-01-01T00:00:00Z"} {
		status, _, stderr := runLine(fmt.Sprintf("restore %s --prefix /a/ --to-time %s --yes --endpoints %s", dir, at, s.url))
		if status != exitError || !strings.Contains(stderr, "no such restore point") {
			t.Errorf("%s: status %d, %s", at, status, stderr)
		}
	}
	expect(before)

	var res rewind.Result
	s.ok(nil, json.Unmarshal([]byte(run(s, exitOK, "restored and verified", "--yes -o json")), &res))
	expect(want)
	for verb, count := range map[string]int64{"create": res.Create, "update": res.Update, "delete": res.Delete} {
		if n := int64(strings.Count(listed, "\n"+verb+` "`)); n == 0 || count != n || res.Revision != mvcc.Revision(target) {
			t.Errorf("got %+v, and the dry run had %d to %s", res, n, verb)
		}
	}
	s.ok(nil, until(ctx, func() (bool, error) {
		log, err := os.ReadFile(audit)
		return strings.Contains(string(log), `{"op":"delete","key":"/a/new\\n\\x1b[2J\\u202e\\xff\\\""}`), err
	}))
	if ttl, err := s.TimeToLive(ctx, lost); err != nil || ttl.GrantedTTL != 100*lost {
		t.Errorf("the lease came back as %v, %v", ttl, err)
	}
	run(s, exitOK, "0 to create, 0 to update, 0 to delete", "")
	run(s, exitOK, "lacks some of the values", fmt.Sprint("--yes --to-revision ", res.UndoRevision))
	expect(before)
	run(s, exitOK, "restored and verified", "--yes")

	other := startSharedNode(t, "--bcrypt-cost=4")
	run(other, exitError, "--accept-other-cluster", "--yes")

	prefix := "/a/"
	// withFault damages the prefix and restores it. Requests that fail are sent to the other cluster too, if it is listed.
	withFault := func(ctx context.Context, fault txnFault, endpoints ...string) (rewind.Result, error) {
		s.ok(s.Delete(ctx, "/a/leased"))
		s.put("/a/k", "later on")
		s.put("/a/new", "x")
		source := s.sourceWith(fault, endpoints...)
		defer source.Close()
		return rewind.Run(ctx, repo, source, rewind.Options{Prefix: prefix, Target: repository.Target{Revision: mvcc.Revision(target)}, Yes: true,
			Out: io.Discard, Log: io.Discard, Progress: showProgress, ListQuotas: listQuotas})
	}
	// once applies a fault to the first transaction for a key.
	once := func(key string, fault func(send func() error) error) txnFault {
		return func(req *pb.TxnRequest, send func() error) error {
			if string(req.Compare[0].Key) != key {
				return send()
			}
			key = ""
			return fault(send)
		}
	}
	fails := func(want string) func(rewind.Result, error) {
		return func(_ rewind.Result, err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--to-position") {
				t.Fatalf("got %v, want %q", err, want)
			}
		}
	}
	unavailable := status.Error(codes.Unavailable, "connection lost")

	var order []string
	s.ok(withFault(ctx, func(req *pb.TxnRequest, send func() error) error {
		for _, c := range req.Compare {
			order = append(order, string(c.Key))
		}
		if order = append(order, "|"); len(order) == 6 {
			return status.Error(codes.ResourceExhausted, "braid: prefix quota exceeded")
		}
		return send()
	}))
	if expect(want); fmt.Sprint(order) != "[/a/new | /a/k | /a/leased | /a/leased |]" {
		t.Errorf("wrote %q; want the deletion, the smaller value, and then the new key until there is room", order)
	}
	s.ok(withFault(ctx, once("/a/k", func(send func() error) error { s.ok(nil, send()); return unavailable })))
	expect(want)
	s.ok(withFault(ctx, once("/a/k", func(send func() error) error { s.ok(s.Delete(ctx, "/a/k")); return send() })))
	expect(want)

	s.ok(withFault(ctx, once("/a/k", func(send func() error) error {
		mine := s.put("/a/k", "mine")
		s.ok(nil, send())
		if got, err := s.Get(ctx, "/a/k"); err != nil || got.Header.Revision != mine {
			t.Errorf("a transaction with a changed key was executed: %v, %v", got, err)
		}
		return nil
	})))
	expect(want)

	// The largest value is put without a comparison, after its transaction has been refused.
	s.ok(s.Delete(ctx, "/a/large"))
	var mine int64
	res, err := withFault(ctx, func(req *pb.TxnRequest, send func() error) error {
		if len(req.Compare) == 1 && string(req.Compare[0].Key) == "/a/large" {
			mine = s.put("/a/large", "mine")
		}
		return send()
	})
	if want := (rewind.Overwrite{Key: "/a/large", Revision: mvcc.Revision(mine)}); err != nil || res.Overwritten != 1 || res.Overwrites[0] != want {
		t.Errorf("got %+v, %v; want %+v", res, err, want)
	}
	expect(want)

	fails(`"/a/behind" changed during`)(withFault(ctx, once("/a/leased", func(send func() error) error { s.put("/a/behind", ""); return send() })))
	s.ok(s.Delete(ctx, "/a/behind"))
	fails(`"/a/leased" changed during`)(withFault(ctx, once("/a/leased", func(send func() error) error {
		defer func() { s.ok(s.Delete(ctx, "/a/leased")) }()
		return send()
	})))
	interrupted, cancel := context.WithCancel(ctx)
	defer cancel()
	if _, err := withFault(interrupted, once("/a/k", func(send func() error) error { cancel(); return send() })); !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled restore returned %v", err)
	}
	s.ok(withFault(ctx, once("/a/leased", func(func() error) error { return unavailable }), other.url))
	if leases, err := other.Leases(ctx); err != nil || len(leases.Leases) > 0 {
		t.Errorf("the other cluster got %v, %v", leases, err)
	}
	expect(want)

	run(other, exitOK, "restored and verified", "--yes --accept-other-cluster --accept-lower-revision")
	if inside, outside := other.state(); inside != want || outside != "" {
		t.Errorf("the other cluster has\n%s%s", inside, outside)
	}

	// A lease that ends takes its keys with it, which is no failure.
	res, err = withFault(ctx, once("/a/leased", func(send func() error) error {
		defer func() { s.ok(s.Revoke(ctx, lost)) }()
		return send()
	}))
	if n := strings.Count(want, fmt.Sprintf(" %x\n", lost)); err != nil || res.Expired != int64(n) {
		t.Errorf("got %+v, %v; want %d expired keys", res, err, n)
	}
	run(s, exitOK, "restored and verified", "--yes")
	expect(want)

	// Deletions come first, in transactions of their own, which NOSPACE admits.
	s.put("/a/flood", "x")
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
	maintenance := pb.NewMaintenanceClient(s.ActiveConnection())
	s.ok(withFault(ctx, once("/a/flood", func(send func() error) error {
		s.ok(maintenance.Alarm(ctx, alarm))
		s.ok(nil, send())
		alarm.Action = pb.AlarmRequest_DEACTIVATE
		s.ok(maintenance.Alarm(ctx, alarm))
		return nil
	})))
	expect(want)

	// A neighbour of a prefix without its slash is spared even if it changes only after the plan.
	run(s, exitOK, "restored and verified", "--yes --include-siblings --prefix /a0")
	run(s, exitOK, "restored and verified", "--yes --include-siblings --prefix /a.")
	for _, neighbours := range []string{"/a1", "/a2", "/a3", "/a4", "/a5", "/a6", "/a7", "/a8", "/a9"} {
		runLine(fmt.Sprintf("restore %s --yes --include-siblings --prefix %s --to-revision %d --endpoints %s", dir, neighbours, target, s.url)) // some have no keys
	}
	prefix = "/a"
	s.ok(withFault(ctx, once("/a/k", func(send func() error) error { s.put("/ab/x", "x"); return send() })))
	if got, err := s.Get(ctx, "/ab/x"); err != nil || got.Count != 1 {
		t.Errorf("the neighbour's key is %v, %v", got, err)
	}

	other.put("/a/new", "x")
	for _, name := range []string{"root", "a"} {
		other.ok(other.UserAdd(ctx, name, "secret"))
		other.ok(other.RoleAdd(ctx, name))
		other.ok(other.UserGrantRole(ctx, name, name))
	}
	other.ok(other.RoleGrantPermission(ctx, "a", "/a/", "/a0", clientv3.PermissionType(clientv3.PermReadWrite)))
	other.ok(other.AuthEnable(ctx))
	run(other, exitError, "pass --user", "--yes --accept-other-cluster")
	run(other, exitError, "needs the root role", "--yes --accept-other-cluster --user a:secret")
	run(other, exitOK, "0 to create, 0 to update, 1 to delete", "--yes --accept-other-cluster --accept-lower-revision --user root:secret")
}
