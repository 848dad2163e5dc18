package limits

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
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
	c := startCluster(t, 3, args...)
	fill(t, newClient(t, c.Endpoints()...), "k", *corruptKeys, *corruptBytes)
	for round := range *corruptRounds {
		n := c.Nodes[round%3]
		cli := newClient(t, n.Endpoint())
		eventually(t, "the node to have all keys", func(ctx context.Context) error { return readFilled(ctx, t, cli) })
		if err := exec.Command(*braidBin, "debug", "verify", "--data-dir", n.DataDir()).Run(); fmt.Sprint(err) != "exit status 1" {
			t.Fatalf("verify of a running node: %v", err)
		}
		stopAndVerify(t, n)
		flipInLargestFile(t, filepath.Join(n.DataDir(), "state"), round)
		verifyDataDir(t, n, 3)

		began := time.Now()
		start(t, n)
		eventually(t, "the repair", func(ctx context.Context) error {
			if err := n.CheckRunning(); err != nil {
				t.Fatal(err)
			}
			readErr := readFilled(ctx, t, cli)
			log, err := os.ReadFile(n.LogPath())
			if strings.Count(string(log), "deleted the quarantined state engine") <= round/3 {
				err = errors.Join(err, errors.New("not rebuilt yet"))
			}
			return errors.Join(readErr, err)
		})
		t.Logf("%s healed in %v", n.Name, time.Since(began).Round(time.Millisecond))
		eventually(t, "the rebuilt replicas to serve", func(ctx context.Context) error { return readFilled(ctx, t, cli) })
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
	if err != nil {
		t.Fatal(err)
	}
	var path string
	var size int64
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Size() > size {
			path, size = filepath.Join(dir, e.Name()), info.Size()
		}
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := size/2 + rand.New(rand.NewPCG(uint64(seed), 0)).Int64N(size/4) // indexes lie at both ends
	data[at] ^= 1
	t.Logf("flipped byte %d of %d in %s", at, size, filepath.Base(path))
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func stopAndVerify(t *testing.T, n *proc.Node) {
	t.Helper()
	if err := n.Term(t.Context()); err != nil {
		t.Fatal(err)
	}
	verifyDataDir(t, n, 0)
}

func verifyDataDir(t *testing.T, n *proc.Node, wantStatus int) {
	t.Helper()
	before := hashFiles(t, n.DataDir())
	cmd := exec.Command(*braidBin, "debug", "verify", "--data-dir", n.DataDir(), "-o", "json")
	out, err := cmd.Output()
	var result struct{ Problems []json.RawMessage }
	if json.Unmarshal(out, &result) != nil || cmd.ProcessState.ExitCode() != wantStatus || (len(result.Problems) == 0) != (wantStatus == 0) {
		t.Fatalf("verify: %v, want status %d\n%s", err, wantStatus, out)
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
