package pitr

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/randomhistory"
	tc "braid/cmd/tests/testcluster"
)

var (
	seed   = flag.Uint64("pitr.seed", 1, "seed of the random histories")
	phases = flag.Int("pitr.phases", 4, "phases of 100 steps in a random history")
	points = flag.Int("pitr.points", 3, "random revisions to restore from each phase")
)

// compareHistory restores the end of a recording with its history, and compares every revision that both have.
func compareHistory(r *repository, want randomhistory.Recording, args ...string) (revisions int64, err error) {
	r.t.Helper()
	c := r.restore(append(args, toRevision(want.Revision), "--keep-revision")...)
	defer c.wipe()
	got := c.record()
	from := max(want.Oldest, got.Oldest)
	return want.Revision - from + 1, randomhistory.Diff(want.Since(from), got.Since(from))
}

func TestRandomHistory(t *testing.T) {
	t.Run("braid", func(t *testing.T) {
		testRandomHistory(t, newBraid(t, 1, "--region-split-keys="+randomhistory.SplitKeys).start())
	})
	t.Run("etcd", func(t *testing.T) {
		tc.SkipIfShort(t)
		testRandomHistory(t, newCluster(t, tc.Etcd(t), 1).start())
	})
}

func testRandomHistory(t *testing.T, source *cluster) {
	ctx, rng := t.Context(), rand.New(rand.NewPCG(*seed, 0))
	tc.Must(t, randomhistory.EnableAuth(ctx, source.client))
	g, r := randomhistory.New(source.client, *seed), newRepository(t)
	phases, points := *phases, *points
	if g.NoLarge = testing.Short(); testing.Short() {
		phases, points = 1, 1
	}
	tc.Must(t, g.Run(ctx, 30))
	b := r.backup(source, "--full-interval=2s").await(source.revision())
	oldest := fmt.Sprint("--from-full=", r.list()[0].FromRevision)
	g.CompactLimit = func() int64 {
		rev := source.revision()
		b.await(rev)
		return rev
	}
	var recordings []randomhistory.Recording
	for phase := range phases {
		g.NoCompaction = phase%2 == 0
		cut := rng.IntN(randomhistory.DeckSize)
		tc.Must(t, g.Run(ctx, cut))
		b.kill()
		g.NoCompaction = true
		tc.Must(t, g.Run(ctx, 5))
		g.NoCompaction = phase%2 == 0
		b = r.backup(source, "--full-interval=2s")
		tc.Must(t, g.Run(ctx, randomhistory.DeckSize-cut))
		tc.Must(t, g.Settle(ctx))
		want := source.record()
		b.await(want.Revision)
		// Leases and users are polled, so they may arrive later. The keys must be right at once.
		// A new full backup can have them before the log does.
		for _, base := range [][]string{{oldest}, nil} {
			bounds.Eventually(t, "the leases and users", func(context.Context) error {
				c := newBraid(t, 1)
				defer c.wipe()
				out := r.run("restore", append(base, toRevision(want.Revision), "--accept-unknown-users", "--data-dir", c.Nodes[0].DataDir())...)
				got := c.start().record()
				if tc.Must(t, randomhistory.DiffAt(want, want.Revision, got, got.Revision)); strings.Contains(out, "the users at the target") {
					return errors.New(out)
				}
				return randomhistory.DiffLeasesAndAuth(want, got)
			})
		}
		recordings = append(recordings, want)
		source.put("/phase", fmt.Sprint(phase))
	}
	b.await(source.revision()).stop()
	source.stop()
	r.run("backup", "--verify")
	ranges := r.list()
	if len(ranges) != 1 {
		t.Fatalf("the repository has a hole: %+v", ranges)
	}
	for _, want := range recordings {
		revisions, err := compareHistory(r, want, oldest)
		tc.Must(t, err)
		known := slices.DeleteFunc(slices.Sorted(maps.Keys(want.Ranges)), func(rev int64) bool { return rev < ranges[0].FromRevision })
		for range points {
			rev := known[rng.IntN(len(known))]
			c := r.restore(toRevision(rev))
			got := c.record()
			if tc.Must(t, randomhistory.DiffAt(want, rev, got, got.Revision)); got.Revision < want.Revision+1e9 || got.Oldest != got.Revision {
				t.Errorf("revision %d was restored as %d, compacted at %d", rev, got.Revision, got.Oldest)
			}
			c.wipe()
		}
		t.Logf("seed %d: %d revisions are equal, with %d full backups: %s", *seed, revisions, len(ranges[0].FullBackups), want.Summary())
	}
}

func TestSourceIsKilled(t *testing.T) {
	tc.SkipIfShort(t)
	ctx, rng := t.Context(), rand.New(rand.NewPCG(*seed, 0))
	source, r := newBraid(t, 3, "--region-split-keys="+randomhistory.SplitKeys).start(), newRepository(t)
	b := r.backup(source, "--full-interval=3s").await(1)
	g := randomhistory.New(source.client, *seed)
	g.Faults, g.NoCompaction, g.NoAuth, g.NoLarge = true, true, true, true
	for _, victims := range [][]*proc.Node{source.Nodes[:1], source.Nodes[1:2], source.Nodes} {
		done := make(chan error, 1)
		go func() { done <- g.Run(ctx, 60) }()
		tc.Must(t, proc.Wait(ctx, time.Duration(rng.IntN(300))*time.Millisecond))
		down := &proc.Cluster{Nodes: victims}
		tc.Must(t, down.Kill())
		tc.Must(t, down.Start(ctx))
		tc.Must(t, <-done)
	}
	tc.Must(t, g.Settle(ctx))
	b.await(source.revision())
	want := tc.Value(randomhistory.RecordKeys(ctx, source.Dial(source.Nodes[0])))(t)
	revisions, err := compareHistory(r, want, "--from-full=1")
	tc.Must(t, err)
	t.Logf("%d revisions are equal", revisions)
}
