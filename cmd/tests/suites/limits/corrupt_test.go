package limits

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	corruptKeys   = flag.Int("corrupt-keys", 6000, "keys in TestFlippedByteHeals")
	corruptRounds = flag.Int("corrupt-rounds", 1, "bytes to flip, on one node after another")
	corruptBytes  = flag.Int("corrupt-value-bytes", 200, "value size; from 256 on, values are in blob files")
	corruptArgs   = flag.String("corrupt-args", "", "further flags for the nodes")
)

// TestFlippedByteHeals damages the largest file of a node. No supervisor restarts it, and no hash check runs.
func TestFlippedByteHeals(t *testing.T) {
	args := strings.Fields(*corruptArgs)
	if !slices.Contains(args, "--single-group") {
		args = append(args, "--region-split-keys="+fillKey("k", *corruptKeys/2))
	}
	c := newCluster(t, 3, args...).StartAll()
	fill(t, newClient(t, c.Endpoints()...), "k", *corruptKeys, *corruptBytes)
	for round := range *corruptRounds {
		n := c.Nodes[round%3]
		cli := newClient(t, n.Endpoint())
		bounds.Eventually(t, "the node to have all keys", func(ctx context.Context) error { return readFilled(ctx, t, cli) })
		bounds.Run(t, *braidBin, "debug", "verify", "--data-dir", n.DataDir()).Fails() // the node is running
		stopAndVerify(t, n)
		flipInLargestFile(t, filepath.Join(n.DataDir(), "state"), round)
		verifyDataDir(t, n, 3)

		began := time.Now()
		start(t, n)
		bounds.Eventually(t, "the repair", func(ctx context.Context) error {
			tc.Must(t, n.CheckRunning())
			readErr := readFilled(ctx, t, cli)
			log, err := os.ReadFile(n.LogPath())
			if strings.Count(string(log), "deleted the quarantined state engine") <= round/3 {
				err = errors.Join(err, errors.New("not rebuilt yet"))
			}
			return errors.Join(readErr, err)
		})
		t.Logf("%s healed in %v", n.Name, time.Since(began).Round(time.Millisecond))
		bounds.Eventually(t, "the rebuilt replicas to serve", func(ctx context.Context) error { return readFilled(ctx, t, cli) })
		stopAndVerify(t, n)
		start(t, n)
	}
}

// readFilled returns the error of a request, and fails the test on a wrong response.
func readFilled(ctx context.Context, t *testing.T, cli *clientv3.Client) error {
	for first := 0; first < *corruptKeys; first += 1000 {
		end := min(first+1000, *corruptKeys)
		resp, err := cli.Get(ctx, fillKey("k", first), clientv3.WithRange(fillKey("k", end)))
		if err != nil {
			return err
		}
		if len(resp.Kvs) != end-first {
			t.Fatalf("got %d keys in [%d, %d)", len(resp.Kvs), first, end)
		}
		for i, kv := range resp.Kvs {
			if string(kv.Key) != fillKey("k", first+i) || string(kv.Value) != fillValue(first+i, *corruptBytes) {
				t.Fatalf("wrong result for key %d: %q", first+i, kv.Key)
			}
		}
	}
	return nil
}

// flipInLargestFile flips a bit of a value, so that a read must meet it.
func flipInLargestFile(t *testing.T, dir string, seed int) {
	entries, err := os.ReadDir(dir)
	tc.Must(t, err)
	var path string
	var size int64
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Size() > size {
			path, size = filepath.Join(dir, e.Name()), info.Size()
		}
	}
	data, err := os.ReadFile(path)
	tc.Must(t, err)
	at := size/2 + rand.New(rand.NewPCG(uint64(seed), 0)).Int64N(size/4) // indexes lie at both ends
	data[at] ^= 1
	t.Logf("flipped byte %d of %d in %s", at, size, filepath.Base(path))
	tc.Must(t, os.WriteFile(path, data, 0o600))
}

func stopAndVerify(t *testing.T, n *proc.Node) {
	t.Helper()
	tc.Must(t, n.Term(t.Context()))
	verifyDataDir(t, n, 0)
}

func verifyDataDir(t *testing.T, n *proc.Node, wantStatus int) {
	t.Helper()
	before := hashFiles(t, n.DataDir())
	out := bounds.Run(t, *braidBin, "debug", "verify", "--data-dir", n.DataDir(), "-o", "json").Exits(wantStatus)
	if problems := tc.Parse[struct{ Problems []json.RawMessage }](t, out).Problems; (len(problems) == 0) != (wantStatus == 0) {
		t.Fatalf("verify lists %d problems, and exits with status %d", len(problems), wantStatus)
	}
	if !maps.Equal(before, hashFiles(t, n.DataDir())) {
		t.Fatal("verify changed the data directory")
	}
}

func hashFiles(t *testing.T, dir string) map[string][sha256.Size]byte {
	sums := map[string][sha256.Size]byte{}
	if err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(data)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return sums
}
