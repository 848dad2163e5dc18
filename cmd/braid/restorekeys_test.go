package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/rewind"
	"braid/cmd/internal/base/keyset"
	"braid/mvcc"
)

// expectKeys checks all keys below /, in the order of their creation. Keys of one revision are joined by +.
func (s *sharedNode) expectKeys(want string) {
	s.t.Helper()
	resp, err := s.Get(s.t.Context(), "/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	s.ok(nil, err)
	var got string
	for i, kv := range resp.Kvs {
		separator := " "
		if i > 0 && kv.CreateRevision == resp.Kvs[i-1].CreateRevision {
			separator = "+"
		}
		got += fmt.Sprintf("%s%s=%.9s", separator, kv.Key, kv.Value)
	}
	if strings.TrimSpace(got) != want {
		s.t.Fatalf("the cluster has\n%s\nwant\n %s", got, want)
	}
}

func (s *sharedNode) putTogether(keys ...string) {
	var ops []clientv3.Op
	for _, key := range keys {
		ops = append(ops, clientv3.OpPut(key, "then"))
	}
	s.ok(s.Txn(s.t.Context()).Then(ops...).Commit())
}

func (s *sharedNode) deleteAll() { s.ok(s.Delete(s.t.Context(), "/", clientv3.WithPrefix())) }

// restoreMissing restores what /a/ lacks with a fault, and calls atPrompt while it waits for its confirmation.
func (b *backedUpNode) restoreMissing(ctx context.Context, undoFile string, atPrompt func(), fault txnFault) (rewind.Outcome, error) {
	source := b.sourceWith(fault)
	defer source.Close()
	res, err := rewind.Run(ctx, b.repository(), source, rewind.Options{
		Keys: keyset.Set{Patterns: []string{"/a/"}}, OnlyMissing: true, UndoFile: undoFile, Target: repository.Target{Revision: mvcc.Revision(b.target)},
		Out: io.Discard, Log: io.Discard, Progress: showProgress, ListQuotas: listQuotas, Confirm: func() bool { atPrompt(); return true },
	})
	if res.Outcome == nil {
		b.t.Fatal(err)
	}
	res.UndoFile = ""
	return *res.Outcome, err
}

func TestRestorePatterns(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t, "--region-split-keys=/r/p")
	for _, key := range []string{"/ns/shop", "/r/maps/shop/changed", "/r/pods/shop/gone", "/r/pods/shopping/gone", "/r/x/y/shop/gone"} {
		s.put(key, "then")
	}
	b := s.backUp()
	s.deleteAll()
	for _, key := range []string{"/ns/shopping", "/r/maps/shop/changed", "/r/maps/shop/new", "/r/maps/shop0", "/r/new/shop/new", "/r/pods/shop"} {
		s.put(key, "now")
	}
	const keys = "--match /r/*/shop/ --key /ns/shop --match /r/*/*/shop/ --key /typo --match /r/pods/shop/"
	b.restore(keys, exitError, `warning: no key matches "/typo"`, "had 4 keys then: 3 to create, 1 to update, 2 to delete",
		`"/r/maps/shop/": 0 to create, 1 to update, 1 to delete`, "not confirmed")
	b.refused("--match /typo/*/", `no key matches "/typo/*/"`)
	undo := s.revision()
	b.restore(keys+" --yes", exitOK, fmt.Sprint("--to-revision ", undo), "restored and verified")
	s.expectKeys("/ns/shopping=now /r/maps/shop/changed=then /r/maps/shop0=now /r/pods/shop=now /ns/shop=then+/r/pods/shop/gone=then+/r/x/y/shop/gone=then")
	b.restore(keys, exitOK, "0 to create, 0 to update, 0 to delete")
	b.repository()
	b.restore(fmt.Sprint(keys, " --yes --to-revision ", undo), exitOK, "restored and verified")
	s.expectKeys("/ns/shopping=now /r/maps/shop/changed=now /r/maps/shop0=now /r/pods/shop=now /r/maps/shop/new=now+/r/new/shop/new=now")
}

func TestRestoreOnlyMissing(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t, "--region-split-keys=/a/m"), t.Context()
	for _, key := range []string{"/a/z", "/a/kept", "/a/\n", "/a/b", "/ab/other"} {
		s.put(key, "first")
	}
	s.putTogether("/a/x", "/a/c")
	s.put("/a/z", "then") // its create revision still ranks it
	b := s.backUp()
	s.deleteAll()
	s.put("/a/kept", "now")
	s.put("/a/new", "now")
	file := filepath.Join(t.TempDir(), "undo")
	flags := "--match /a/ --only-missing --undo-file " + file
	b.restore(flags+" --dry-run", exitOK, "5 to create, 0 to update, 0 to delete", `create "/a/\n"`)
	b.restore(flags, exitError, "not confirmed")
	b.refused("--prefix /a --only-missing", `would also change "/ab/other"`)
	if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an undo file without a change: %v", err)
	}
	var res rewind.Result
	line := fmt.Sprintf("restore %s --to-revision %d --endpoints %s --yes -o json %s", b.dir, b.target, s.url, flags)
	s.ok(nil, json.Unmarshal([]byte(expectRun(t, line, exitOK, "braid restore --undo "+file)), &res))
	if *res.Outcome != (rewind.Outcome{Written: 5, UndoFile: file}) || res.UndoRevision != 0 {
		t.Errorf("got %+v and %+v", res, res.Outcome)
	}
	s.expectKeys("/a/kept=now /a/new=now /a/z=then /a/\n=first /a/b=first /a/c=then+/a/x=then")
	b.restore(flags, exitOK, "0 to create")
	b.restore("--match /ab/ --only-missing --yes --undo-file "+file, exitError, "is not the undo file of a restore of the same keys", "nothing was changed")

	// Equal values do not make these the restore's.
	s.put("/a/z", "then")
	s.ok(s.Delete(ctx, "/a/b"))
	s.put("/a/b", "first")
	undo := fmt.Sprintf("restore --undo %s --endpoints %s", file, s.url)
	expectRun(t, undo+" --dry-run", exitOK, "clients have changed 2: 0 to create, 0 to update, 3 to delete", `skip "/a/z"`)
	expectRun(t, undo, exitError, "not confirmed")
	source := s.sourceWith(func(req *pb.TxnRequest, send func() error) error {
		if len(req.Compare) == 2 {
			s.put("/a/x", "raced")
		}
		return send()
	})
	defer source.Close()
	res, err := rewind.Undo(ctx, file, source, rewind.Options{Yes: true, Out: io.Discard, Log: io.Discard, Progress: showProgress})
	if err != nil || *res.Outcome != (rewind.Outcome{Written: 2, Changed: 3}) {
		t.Errorf("got %+v, %v", res.Outcome, err)
	}
	const left = "/a/kept=now /a/new=now /a/z=then /a/x=raced /a/b=first"
	s.expectKeys(left)
	expectRun(t, undo+" --yes", exitOK, "0 to delete")

	text, err := os.ReadFile(file)
	s.ok(nil, err)
	for _, tc := range []struct {
		content string
		status  int
		want    string
	}{
		{"\ufeff" + strings.ReplaceAll(string(text), "\n", "\r\n"), exitOK, "the restore created 5 keys"},
		{"", exitError, "is not an undo file"},
		{string(text) + `9 "/a/tor`, exitOK, "line 7 of"},
		{string(text) + `9 "/b/other"`, exitError, "line 7 of"},
		{`{"braidUndoForCluster":"1","patterns":["/a/"]}`, exitError, "is from cluster 1"},
	} {
		s.ok(nil, os.WriteFile(file, []byte(tc.content), 0o600))
		expectRun(t, undo+" --yes", tc.status, tc.want)
	}
	s.expectKeys(left)
}

func TestRestoreOnlyMissingRacesWithClients(t *testing.T) {
	t.Parallel()
	s := startSharedNode(t, "--max-txn-ops=3")
	s.putTogether("/a/1", "/a/2", "/a/3")
	for _, key := range []string{"/a/prompt", "/a/lost", "/a/unsent", "/a/interrupt", "/a/last", "/a/unplanned"} {
		s.put(key, "then")
	}
	b := s.backUp()
	s.deleteAll()
	s.put("/a/unplanned", "now")
	file := filepath.Join(t.TempDir(), "undo")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	tried := map[string]bool{}
	got, err := b.restoreMissing(ctx, file, func() {
		s.put("/a/prompt", "client")
		s.ok(s.Delete(ctx, "/a/unplanned"))
	}, func(req *pb.TxnRequest, send func() error) error {
		key := string(req.Compare[0].Key)
		if tried[key] {
			return send()
		}
		tried[key] = true
		switch key {
		case "/a/1":
			s.put("/a/2", "then") // the same value, which the undo must spare too
		case "/a/lost":
			s.ok(nil, send())
			return status.Error(codes.Unavailable, "the response was lost")
		case "/a/unsent":
			return status.Error(codes.Unavailable, "the request was lost")
		case "/a/interrupt":
			interrupt()
		}
		return send()
	})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "--undo-file") || got != (rewind.Outcome{Written: 4, Changed: 2, Uncertain: 1}) {
		t.Fatalf("got %+v, %v", got, err)
	}
	const first = "/a/prompt=client /a/2=then /a/1=then /a/3=then /a/lost=then /a/unsent=then /a/interrupt=then"
	s.expectKeys(first)
	text, err := os.ReadFile(file)
	s.ok(nil, err)
	s.ok(nil, os.WriteFile(file, append(text, `9 "/a/tor`...), 0o600)) // as after a full disk
	b.restore("--match /a/ --only-missing --yes --undo-file "+file, exitOK, "created 2 keys")
	s.expectKeys(first + " /a/last=then /a/unplanned=then")
	expectRun(t, fmt.Sprintf("restore --undo %s --yes --endpoints %s", file, s.url), exitOK, "deleted 6 keys", "is damaged")
	s.expectKeys("/a/prompt=client /a/2=then /a/lost=then")
}

func TestRestoreOnlyMissingSkipsEndedLeases(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t, "--bcrypt-cost=4"), t.Context()
	const alive, shared, ended, reused, regranted, endsAtPrompt, endsInFlight, ttl = 1, 2, 3, 4, 5, 6, 7, 1000
	for id := int64(alive); id <= endsInFlight; id++ {
		s.put(fmt.Sprint("/a/", id), "then", s.grant(id, ttl))
	}
	s.put("shared", "x", clientv3.WithLease(shared))
	b := s.backUp()
	s.deleteAll()
	for id := ended; id <= regranted; id++ {
		s.ok(s.Revoke(ctx, clientv3.LeaseID(id)))
	}
	s.put("other", "x", s.grant(reused, ttl))
	// Only the repository knows that this lease is not the target's.
	s.ok(nil, until(ctx, func() (bool, error) {
		repo := b.repository()
		for rec, err := range repo.Within(ctx, repo.Last(), repository.Window{}) {
			if err != nil || rec.Kind == repository.KindLease && rec.Lease.Ended && rec.Lease.ID == regranted {
				return true, err
			}
		}
		return false, nil
	}))
	s.grant(regranted, ttl)

	b.restore("--match /a/ --only-missing --dry-run", exitOK, "skipping 3 keys whose lease has ended", "4 to create", `skip "/a/3"`)
	got, err := b.restoreMissing(ctx, filepath.Join(t.TempDir(), "undo"), func() {
		s.ok(s.Revoke(ctx, endsAtPrompt))
		s.grant(endsAtPrompt, ttl+1)
	}, func(req *pb.TxnRequest, send func() error) error {
		if req.Success[0].GetRequestPut().Lease == endsInFlight {
			s.ok(s.Revoke(ctx, endsInFlight))
		}
		return send()
	})
	if err != nil || got != (rewind.Outcome{Written: 2, LeaseEnded: 5}) {
		t.Fatalf("got %+v, %v", got, err)
	}
	s.expectKeys("/a/1=then /a/2=then")
	if leases, err := s.Leases(ctx); err != nil || len(leases.Leases) != 5 || s.keysOf(alive) != "[/a/1]" {
		t.Errorf("the leases are %v, %v, and the first has the keys %s", leases, err, s.keysOf(alive))
	}

	// With authentication too, a lease that has only lost its key gets it back.
	s.deleteAll()
	s.ok(s.UserAdd(ctx, "root", "secret"))
	s.ok(s.RoleAdd(ctx, "root"))
	s.ok(s.UserGrantRole(ctx, "root", "root"))
	s.ok(s.AuthEnable(ctx))
	s.Client, err = clientv3.New(clientv3.Config{Endpoints: []string{s.url}, Username: "root", Password: "secret", Logger: zap.NewNop()})
	s.ok(nil, err)
	defer s.Close()
	b.restore("--key /a/1 --only-missing --yes --user root:secret --undo-file "+filepath.Join(t.TempDir(), "undo"), exitOK, "created 1 key;")
	if got := s.keysOf(alive); got != "[/a/1]" {
		t.Errorf("the lease has the keys %s", got)
	}
}

func TestRestoreKeysChecksLimitsFirst(t *testing.T) {
	t.Parallel()
	s, ctx := startSharedNode(t, "--max-request-bytes=20000"), t.Context()
	value := strings.Repeat("x", 10<<10)
	s.put("/t/a/shop/gone", value)
	s.put("/t/a/other/kept", value)
	for size := 20000; ; size-- {
		if _, err := s.Put(ctx, "/large", strings.Repeat("x", size)); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
			s.ok(nil, err)
			break
		}
	}
	b := s.backUp()
	s.ok(s.Delete(ctx, "/large"))
	s.ok(s.Delete(ctx, "/t/a/shop/gone"))
	s.put("/t/a/shop/new", value)
	b.refused("--key /large --only-missing", "raise --max-request-bytes")

	// The new key counts only if it stays.
	s.limit("set /t/*/ --size 25KiB")
	b.refused("--match /t/*/shop/ --only-missing", `"/t/a/" would hold 30 KiB`)
	b.refused("--match /t/ --only-missing", `"/t/a/" would hold 30 KiB`)
	b.refused("--key /t/a/shop/gone", `"/t/a/" would hold 30 KiB`)
	b.restore("--key /t/a/shop/gone --key /t/a/shop/new --dry-run", exitOK, "1 to create")
	b.restore("--match /t/*/shop/ --dry-run", exitOK, "1 to create")
	s.limit("set /t/*/ --size 15KiB")
	b.refused("--match /t/*/shop/", `"/t/a/" would hold 20 KiB`)
	s.limit("set /t/*/ --size 31KiB")
	b.restore("--match /t/*/shop/ --only-missing --dry-run", exitOK, "1 to create")
}

func TestRestoreKeysRefusesWrongFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"--match /a/":                                    "--match needs --to-time",
		"--key /a --list":                                "--list does not apply with --key",
		"--only-missing --to-revision 2":                 "--only-missing needs --prefix, --match or --key",
		"--match /a --to-revision 2":                     "must end with a slash",
		"--match /a/ --data-dir d --to-revision 2":       "--data-dir does not apply with --match",
		"--prefix /a/ --key /b --to-revision 2":          `--prefix cannot be combined with "/b"`,
		"--key /a --include-siblings --to-revision 2":    "need --prefix",
		"--key /a --undo-file f --to-revision 2":         "--undo-file needs",
		"--undo --to-revision 2":                         "--to-revision does not apply with --undo",
		"--undo --key /a":                                "takes its keys from the undo file",
		"--match /a/ --etcd-snapshot f --to-revision 2 ": "--match does not apply with --etcd-snapshot",
	} {
		expectRun(t, "restore source "+flags, exitUsage, want)
	}
}
