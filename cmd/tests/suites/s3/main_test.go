// Package s3 tests one-off backups against a real S3 server; see README.md.
package s3

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

var mib = flag.Int("mib", 10, "MiB of random values in the source; at least 9, for a multipart upload")

var bounds = tc.Bounds{Timeout: time.Hour}

// The tests share these. Each uses its own prefix, and none changes the source.
var (
	bin    string
	server *s3server.Server
	source *proc.Node
)

func TestMain(m *testing.M) {
	flag.Parse()
	code, err := runSuite(m)
	if errors.Is(err, s3server.ErrNotInstalled) {
		fmt.Println("skipping all tests:", err)
	} else if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runSuite(m *testing.M) (code int, err error) {
	dir, err := os.MkdirTemp("", "braid-s3-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if server, err = s3server.New(dir); err != nil {
		return 0, err
	}
	defer server.Kill()
	if bin, err = etcdbin.Braid(); err != nil {
		return 0, err
	}
	cluster, err := proc.NewCluster(bin, filepath.Join(dir, "source"), 1)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, cluster.Kill()) }()
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	source = cluster.Nodes[0]
	if err := cluster.Start(ctx); err != nil {
		return 0, err
	}
	if err := fill(ctx); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

func fill(ctx context.Context) error {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{source.Endpoint()}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	lease, err := c.Grant(ctx, 100_000)
	if err != nil {
		return err
	}
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 256<<10)
	for i := range *mib * 4 {
		random.Read(value)
		if _, err := c.Put(ctx, fmt.Sprintf("/confidential/%06d", i), string(value), clientv3.WithLease(lease.ID*clientv3.LeaseID(i%2))); err != nil {
			return err
		}
	}
	return nil
}

// site is a test's backup location, reached through a proxy.
type site struct {
	t      *testing.T
	prefix string
	proxy  *s3server.Proxy
	url    string
	flags  []string
	env    []string
}

func newSite(t *testing.T) *site {
	s := &site{t: t, prefix: fmt.Sprintf("%s-%x", t.Name(), rand.Uint32()), proxy: server.Proxy(t), env: server.Env()}
	s.url, s.flags = server.URL(s.prefix), s.proxy.Flags()
	return s
}

// process is a running command of braid.
type process struct{ *tc.Command }

func (s *site) start(verb string, args ...string) process {
	s.t.Helper()
	cmd, dir := bounds.Prepare(s.t, bin, slices.Concat([]string{verb, s.url}, s.flags, args)...), s.t.TempDir()
	cmd.Cmd.Dir, cmd.Cmd.Env = dir, append([]string{"HOME=" + dir}, s.env...)
	return process{cmd.Start()}
}

func (s *site) backup(args ...string) process {
	return s.start("backup", append(args, "--endpoints="+source.Endpoint(), "--command-timeout=1m")...)
}

func (s *site) verify(args ...string) process { return s.start("backup", append(args, "--verify")...) }

// fails also checks that the output keeps the secret.
func (p process) fails(want string) {
	p.T.Helper()
	status := p.Wait()
	if out := p.Output(); status == 0 || !strings.Contains(out, want) || strings.Contains(out, s3server.SecretKey) {
		p.T.Fatalf("want a failure with %q, got status %d: %s", want, status, p)
	}
	p.T.Log(strings.TrimSpace(p.Output()))
}

// unreadable expects both verification and a restore to fail, and the restore to leave nothing.
func (s *site) unreadable(want string, args ...string) {
	s.t.Helper()
	s.verify(args...).fails(want)
	parent := s.t.TempDir()
	s.start("restore", append(args, "--data-dir="+filepath.Join(parent, "data"))...).fails(want)
	if left, err := os.ReadDir(parent); err != nil || len(left) > 0 {
		s.t.Errorf("the failed restore left %v: %v", left, err)
	}
}

// restores compares a node on the restored backup with the source.
func (s *site) restores(args ...string) {
	t := s.t
	t.Helper()
	c := tc.New(t, bounds, bin, 1)
	defer c.Wipe(c.Nodes...)
	s.start("restore", append(args, "--keep-revision", "--data-dir="+c.Nodes[0].DataDir())...).Succeeds()
	restored, original := c.StartAll().KV(), c.Dial(source)
	for key := "\x00"; ; {
		want, err := original.Get(t.Context(), key, clientv3.WithFromKey(), clientv3.WithLimit(64))
		tc.Must(t, err)
		got, err := restored.Get(t.Context(), key, clientv3.WithFromKey(), clientv3.WithLimit(64))
		tc.Must(t, err)
		if got.Header.Revision != want.Header.Revision || got.Count != want.Count || !slices.EqualFunc(got.Kvs, want.Kvs, equal) {
			t.Fatalf("from %q: %d keys at revision %d differ from the source's %d at %d", key, got.Count, got.Header.Revision, want.Count, want.Header.Revision)
		}
		if !want.More {
			return
		}
		key = string(want.Kvs[len(want.Kvs)-1].Key) + "\x00"
	}
}

func equal(a, b *mvccpb.KeyValue) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && a.CreateRevision == b.CreateRevision &&
		a.ModRevision == b.ModRevision && a.Version == b.Version && a.Lease == b.Lease
}

// contents returns the names of the objects, and the number of unfinished uploads.
func (s *site) contents() (names []string, uploads int) {
	s.t.Helper()
	names, err := server.List(s.prefix)
	tc.Must(s.t, err)
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], s.prefix+"/")
	}
	keys, err := server.Uploads(s.prefix)
	tc.Must(s.t, err)
	return names, len(keys)
}

func (s *site) expectEmpty() {
	s.t.Helper()
	if names, uploads := s.contents(); len(names)+uploads > 0 {
		s.t.Fatalf("%q and %d uploads remain", names, uploads)
	}
}

// newKey returns the flags for writing and for reading.
func newKey(t *testing.T) (encrypt, decrypt string) {
	file := filepath.Join(t.TempDir(), "key")
	public := (&site{t: t, url: file}).start("backup", "--generate-key").Succeeds()
	return "--encrypt-to=" + strings.TrimSpace(public), "--identity-file=" + file
}
