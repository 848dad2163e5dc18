package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/rewind"
	"braid/cmd/internal/server/limit"
	"braid/mvcc"
)

// backedUpNode is a node with a running continuous backup. Its target is the revision at which that began.
type backedUpNode struct {
	*sharedNode
	dir    string
	target int64
}

func (s *sharedNode) backUp() *backedUpNode {
	b := &backedUpNode{s, filepath.Join(s.t.TempDir(), "repository"), s.put("target", "")}
	backup := program(s.t, "real", "backup", b.dir, "--continuous", "--interval=20ms", "--work-dir", s.t.TempDir(), "--endpoints", s.url)
	s.ok(nil, backup.Start())
	s.t.Cleanup(func() { _ = backup.Process.Kill(); _ = backup.Wait() }) // killed
	b.repository()
	return b
}

func (s *sharedNode) revision() int64 {
	resp, err := s.Get(s.t.Context(), "target")
	s.ok(nil, err)
	return resp.Header.Revision
}

// repository waits until the backup has caught up.
func (b *backedUpNode) repository() (repo *repository.Reader) {
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	head := mvcc.Revision(b.revision())
	b.ok(nil, until(ctx, func() (_ bool, err error) {
		repo, err = repository.Open(ctx, objstore.Dir(b.dir), objstore.Keys{})
		return err == nil && len(repo.Restorable()) > 0 && repo.Newest() >= head, nil
	}))
	return repo
}

// restore runs the command, and expects a status and some texts.
func (b *backedUpNode) restore(flags string, wantStatus int, texts ...string) {
	b.t.Helper()
	status, stdout, stderr := runLine(fmt.Sprintf("restore %s --to-revision %d --endpoints %s %s", b.dir, b.target, b.url, flags))
	for _, text := range texts {
		if status != wantStatus || !strings.Contains(stdout+stderr, text) {
			b.t.Fatalf("%s: status %d, want %d and %q:\n%s%s", flags, status, wantStatus, text, stdout, stderr)
		}
	}
}

// refused expects both the restore and its dry run to fail without a write.
func (b *backedUpNode) refused(flags string, texts ...string) {
	b.t.Helper()
	before := b.revision()
	b.restore(flags+" --dry-run", exitError, texts...)
	b.restore(flags+" --yes", exitError, texts...)
	if after := b.revision(); after != before {
		b.t.Fatalf("%s: a refused restore made %d writes", flags, after-before)
	}
}

// restoreWith restores /a/ with a fault, and calls atPrompt while the restore waits for its confirmation.
func (b *backedUpNode) restoreWith(atPrompt func(), fault txnFault) (output string, _ error) {
	source := b.sourceWith(fault)
	defer source.Close()
	var out strings.Builder
	_, err := rewind.Run(b.t.Context(), b.repository(), source, rewind.Options{
		Prefix: "/a/", Target: repository.Target{Revision: mvcc.Revision(b.target)}, Out: &out, Log: io.Discard, Progress: showProgress,
		ListQuotas: listQuotas, Confirm: func() bool { atPrompt(); return true },
	})
	return out.String(), err
}

// sourceWith connects to the node and other endpoints, and applies a fault to the transactions that write to the node.
func (s *sharedNode) sourceWith(fault txnFault, others ...string) *changes.Source {
	dial := func(url string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		intercept := func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
			send := func() error { return invoke(ctx, method, req, resp, conn, o...) }
			if txn, ok := req.(*pb.TxnRequest); ok && url == s.url && len(txn.Success) > 0 {
				return fault(txn, send)
			}
			return send()
		}
		options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithChainUnaryInterceptor(intercept))
		return grpc.NewClient(strings.TrimPrefix(url, "http://"), options...)
	}
	source, err := changes.Open(changes.Config{Endpoints: append([]string{s.url}, others...), Timeout: time.Minute, Dial: dial})
	s.ok(nil, err)
	return source
}

func noFault(_ *pb.TxnRequest, send func() error) error { return send() }

func (s *sharedNode) limit(arguments string) {
	s.t.Helper()
	if status, stdout, stderr := runLine("limit " + arguments + " --endpoints " + s.url); status != exitOK {
		s.t.Fatal(stdout, stderr)
	}
}

func (s *sharedNode) grant(id, ttl int64) clientv3.OpOption {
	s.t.Helper()
	s.ok(pb.NewLeaseClient(s.ActiveConnection()).LeaseGrant(s.t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: ttl}))
	return clientv3.WithLease(clientv3.LeaseID(id))
}

// keysOf lists the keys of a lease.
func (s *sharedNode) keysOf(id int64) string {
	resp, err := s.TimeToLive(s.t.Context(), clientv3.LeaseID(id), clientv3.WithAttachedKeys())
	s.ok(nil, err)
	return fmt.Sprintf("%s", resp.Keys)
}

func TestRestorePrefixChecksQuotasFirst(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	value := strings.Repeat("x", 10<<10)
	for _, key := range []string{"/t/a/pods/1", "/t/a/pods/2", "/t/a/events/1", "/t/a/events/2", "/t/a/secrets/1", "/t/b/1"} {
		s.put(key, value)
	}
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/t/a/pods/", clientv3.WithPrefix()))
	s.put("/t/a/pods/new", "x")
	s.put("/t/b/new", "x")

	s.limit("set /t/*/ --size 35KiB")
	for _, prefix := range []string{"/t/a/", "/t/", "/t/a/pods/", "/t/a/pods/1"} {
		b.refused("--prefix "+prefix, `"/t/a/" would hold`, `the limit "/t/*/"`, "nothing was changed")
	}
	// Keys below an inner quota count only towards that, and a literal pattern beats a star.
	s.limit("set /t/a/events/ --size 1KiB")
	b.restore("--prefix /t/a/pods/ --dry-run", exitOK, "2 to create")
	s.limit("set /t/a/ --rate 100000")
	b.restore("--prefix /t/a/ --dry-run", exitOK, "2 to create")
	s.limit("set /t/a/ --size 25KiB")
	b.refused("--prefix /t/a/pods/", `the limit "/t/a/"`)

	// The restore and the node agree on the size, to the byte.
	var size int
	for _, key := range []string{"/t/a/pods/1", "/t/a/pods/2", "/t/a/secrets/1"} {
		size += int((&mvcc.Version{Key: []byte(key), Value: []byte(value)}).LogicalSize())
	}
	s.limit(fmt.Sprint("set /t/a/ --size ", size-1))
	b.refused("--prefix /t/a/", `the limit "/t/a/"`)
	s.limit(fmt.Sprint("set /t/a/ --size ", size))
	b.restore("--prefix /t/a/ --yes", exitOK, "restored and verified")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s.ok(nil, until(ctx, func() (bool, error) {
		list, err := limit.List(ctx, s.ActiveConnection())
		return err == nil && list.Limits[1].GetUsage().GetLargest() == int64(size), err
	}))

	// A restore that needs no space is a way out of a full prefix.
	s.limit("set /t/b/ --size 1KiB")
	b.restore("--prefix /t/b/ --yes", exitOK, "0 to create, 0 to update, 1 to delete")
}

// refusedStream fails like a RangeStream that a busy node refuses.
type refusedStream struct{ grpc.ClientStream }

func (refusedStream) RecvMsg(any) error { return rpctypes.ErrGRPCRequestTooManyRequests }

func TestRestorePrefixWaitsOutRefusedStreams(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/a/k", "then")
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/a/k"))
	s.limit("set / --size 1MiB") // the restore then also measures the keys around its prefix

	var streams atomic.Int64
	refuseEveryOther := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := open(ctx, desc, conn, method, o...)
		if method == pb.KV_RangeStream_FullMethodName && streams.Add(1)%2 == 1 {
			stream = refusedStream{stream}
		}
		return stream, err
	}
	dial := func(url string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithChainStreamInterceptor(refuseEveryOther))
		return grpc.NewClient(strings.TrimPrefix(url, "http://"), options...)
	}
	source, err := changes.Open(changes.Config{Endpoints: []string{s.url}, Timeout: time.Minute, Dial: dial})
	s.ok(nil, err)
	defer source.Close()
	var log strings.Builder
	result, err := rewind.Run(t.Context(), b.repository(), source, rewind.Options{
		Prefix: "/a/", Target: repository.Target{Revision: mvcc.Revision(b.target)}, Yes: true,
		Out: io.Discard, Log: &log, Progress: showProgress, ListQuotas: listQuotas,
	})
	// A refusal is no failure, after which the restore would give up in half a minute.
	if err != nil || result.Create != 1 || !strings.Contains(log.String(), "which is busy") || strings.Contains(log.String(), "retrying") {
		t.Errorf("%+v, %v:\n%s", result, err, &log)
	}
}

func TestRestorePrefixChecksAlarmsFirst(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/a/old", "x")
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/a/old"))
	before := s.put("/a/new", "x")
	_, err := b.restoreWith(func() {
		s.ok(pb.NewMaintenanceClient(s.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}))
	}, noFault)
	if err == nil || s.revision() != before {
		t.Fatalf("got %v after %d writes", err, s.revision()-before)
	}
	b.refused("--prefix /a/", "NOSPACE")
	b.restore("--prefix /a/new --yes", exitOK, "restored and verified")
}

func TestRestorePrefixSparesSiblings(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/tenants/ab/old", "x")
	b := s.backUp()
	for _, key := range []string{"/tenants/ab/new", "/tenants/ab/deep/new", "/tenants/ac/new", "/tenants/\n", "/flat/job-1"} {
		s.put(key, "x")
	}
	b.refused("--prefix /tenants/a", `pass "/tenants/a/"`, "--include-siblings")
	children := []string{`"/tenants/ab/": 0 to create, 0 to update, 2 to delete`, `"/tenants/ac/": 0 to create, 0 to update, 1 to delete`}
	b.restore("--prefix /tenants/", exitError, append(children, `"/tenants/\n": 0`, "not confirmed")...)
	b.restore("--prefix /flat/job- --yes", exitOK, "restored and verified")
	b.restore("--prefix /tenants/a --include-siblings --yes", exitOK, append(children, "restored and verified")...)
	b.restore("--prefix /tenants/a", exitOK, "0 to create, 0 to update, 0 to delete")
}

func TestRestorePrefixThatNamesAKey(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	for _, key := range []string{"/namespaces/shop", "/namespaces/shop2", "user-1"} {
		s.put(key, "old")
	}
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/namespaces/shop"))
	for _, key := range []string{"/namespaces/shopping", "/namespaces/shop2", "/namespaces/newer", "user-10"} {
		s.put(key, "new")
	}
	b.refused("--prefix /namespaces/shop", `would also change "/namespaces/shop2"`, "--exclude-siblings", "--include-siblings")
	b.refused("--prefix /namespaces/new", `would also change "/namespaces/newer"`) // neither then nor now a key
	b.refused("--prefix user-1", `would also change "user-10"`)
	b.refused("--prefix /namespaces/new --exclude-siblings", "no key has the prefix")
	b.restore("--prefix user-1 --include-siblings --exclude-siblings", exitUsage, "exclude each other")

	b.restore("--prefix /namespaces/shop --exclude-siblings --yes", exitOK, "had 1 key then: 1 to create, 0 to update, 0 to delete", "restored and verified")
	for key, want := range map[string]string{"/namespaces/shop": "old", "/namespaces/shop2": "new", "/namespaces/shopping": "new"} {
		if got, err := s.Get(t.Context(), key); err != nil || got.Count != 1 || string(got.Kvs[0].Value) != want {
			t.Errorf("%s is %v, %v; want %q", key, got, err, want)
		}
	}
	b.restore("--prefix /namespaces/shop --include-siblings --yes", exitOK, "0 to create, 1 to update, 1 to delete", "restored and verified")
	b.restore("--prefix user- --yes", exitOK, "0 to create, 0 to update, 1 to delete", "restored and verified")
}

func TestRestorePrefixLeavesASiblingsLeaseAlone(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/locks/a", "x", s.grant(7, 1000))
	b := s.backUp()
	s.ok(s.Revoke(t.Context(), 7))
	s.put("/locks/ab", "x", s.grant(7, 1000))
	b.restore("--prefix /locks/a --exclude-siblings --yes", exitOK, "lease 7 may be another client's", "restored and verified")
	if got := s.keysOf(7); got != "[/locks/ab]" {
		t.Errorf("the sibling's lease has the keys %s", got)
	}
}

func TestRestorePrefixLeavesOtherLeasesAlone(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t, "--bcrypt-cost=4"), t.Context()
	const reused, otherTTL, reusedAtPrompt, shared, emptied, ttl = 1, 2, 3, 4, 5, 1000
	for id := int64(reused); id <= emptied; id++ {
		s.put(fmt.Sprint("/a/", id), "x", s.grant(id, ttl))
	}
	s.put("/b/shared", "x", clientv3.WithLease(shared))
	b := s.backUp()
	s.ok(s.Delete(ctx, "/a/", clientv3.WithPrefix()))
	for id := reused; id <= reusedAtPrompt; id++ {
		s.ok(s.Revoke(ctx, clientv3.LeaseID(id)))
	}
	s.put("/b/1", "x", s.grant(reused, ttl))
	s.grant(otherTTL, ttl+1)

	out, err := b.restoreWith(func() { s.put("/b/3", "x", s.grant(reusedAtPrompt, ttl)) }, noFault)
	s.ok(nil, err)
	for id, want := range map[int64]string{reused: "[/b/1]", otherTTL: "[]", reusedAtPrompt: "[/b/3]", shared: "[/a/4 /b/shared]", emptied: "[/a/5]"} {
		if got := s.keysOf(id); got != want {
			t.Errorf("lease %d has the keys %s, want %s", id, got, want)
		}
		if warned := strings.Contains(out, fmt.Sprintf("lease %x may", id)); warned != (id <= reusedAtPrompt) {
			t.Errorf("lease %d: the restore said:\n%s", id, out)
		}
	}
	restored, err := s.Get(ctx, "/a/1")
	s.ok(nil, err)
	if lease, err := s.TimeToLive(ctx, clientv3.LeaseID(restored.Kvs[0].Lease)); err != nil || lease.GrantedTTL != ttl {
		t.Errorf("the key's new lease is %v, %v", lease, err)
	}
	b.restore("--prefix /a/", exitOK, "0 to create, 0 to update, 0 to delete")

	// With authentication, one key would take a lease away from the user who has just granted it.
	s.ok(s.Revoke(ctx, emptied))
	s.grant(emptied, ttl)
	s.ok(s.UserAdd(ctx, "root", "secret"))
	s.ok(s.RoleAdd(ctx, "root"))
	s.ok(s.UserGrantRole(ctx, "root", "root"))
	s.ok(s.AuthEnable(ctx))
	s.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{s.url}, Username: "root", Password: "secret", Logger: zap.NewNop()})
	s.ok(nil, err)
	defer s.Close()
	b.restore("--prefix /a/ --user root:secret --dry-run", exitOK, "lease 5 may")
	b.restore("--prefix /a/ --user root:secret --yes", exitOK, "restored and verified")
	if got := s.keysOf(emptied); got != "[]" {
		t.Errorf("the lease without keys now has %s", got)
	}
}

// With its clients stopped, a lease may expire while the question waits, and another client may take its id.
func TestRestorePrefixJudgesLeasesAfterTheQuestion(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t), t.Context()
	const own, shared, ttl = 1, 2, 1000
	s.put("/a/own", "x", s.grant(own, ttl))
	s.put("/a/shared", "x", s.grant(shared, ttl))
	s.put("/b/old", "x", clientv3.WithLease(shared))
	b := s.backUp()
	s.ok(s.Delete(ctx, "/a/", clientv3.WithPrefix()))
	s.put("/a/new", "x", clientv3.WithLease(own))

	_, err := b.restoreWith(func() {
		s.ok(s.Revoke(ctx, own))
		s.ok(s.Revoke(ctx, shared))
		s.grant(own, ttl+1)
		s.put("/c/new", "x", s.grant(shared, ttl))
	}, noFault)
	s.ok(nil, err)
	for id, want := range map[int64]string{own: "[]", shared: "[/c/new]"} {
		if got := s.keysOf(id); got != want {
			t.Errorf("lease %d has the keys %s, want %s", id, got, want)
		}
	}
}

func TestRestorePrefixReportsWhatItOverwrites(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t), t.Context()
	for _, key := range []string{"/a/planned", "/a/kept", "/a/deleted", "/a/quiet"} {
		s.put(key, "then")
	}
	b := s.backUp()
	for _, key := range []string{"/a/planned", "/a/quiet", "/a/new"} {
		s.put(key, "now")
	}
	var sent int
	out, err := b.restoreWith(func() { s.put("/a/prompt", "client") }, func(_ *pb.TxnRequest, send func() error) error {
		if sent++; sent == 1 {
			s.put("/a/planned", "client")
			s.put("/a/kept", "client")
			s.put("/a/created", "client")
			s.ok(s.Delete(ctx, "/a/deleted"))
		}
		if err := send(); err != nil || sent == 1 {
			return err
		}
		return status.Error(codes.Unavailable, "the response was lost")
	})
	s.ok(nil, err)
	got := map[string]string{}
	for _, m := range regexp.MustCompile(`warning: "(.*)" changed.*--to-revision (\d+)`).FindAllStringSubmatch(out, -1) {
		b.repository()
		b.restore(fmt.Sprintf("--yes --prefix %s --to-revision %s", m[1], m[2]), exitOK, "restored and verified")
		resp, err := s.Get(ctx, m[1])
		s.ok(nil, err)
		got[m[1]] = "absent"
		if resp.Count > 0 {
			got[m[1]] = string(resp.Kvs[0].Value)
		}
	}
	if want := "map[/a/created:client /a/deleted:absent /a/kept:client /a/planned:client /a/prompt:client]"; fmt.Sprint(got) != want {
		t.Errorf("the reported targets brought back %v, want %s:\n%s", got, want, out)
	}
}

func TestRestorePrefixSaysWhatItsUndoTargetIs(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t)
	s.put("/a/old", "x")
	b := s.backUp()
	s.ok(s.Delete(t.Context(), "/a/old"))
	undo := s.put("/a/new", "x")
	_, err := b.restoreWith(func() {}, func(req *pb.TxnRequest, send func() error) error {
		if req.Success[0].GetRequestPut() != nil {
			return status.Error(codes.PermissionDenied, "interrupted")
		}
		return send()
	})
	if want := fmt.Sprintf("keep --to-revision %d", undo); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	b.restore("--prefix /a/ --yes", exitOK, "only the first run's target")
}
