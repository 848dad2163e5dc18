package pitr

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"braid/cmd/tests/randomhistory"
	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

func TestS3(t *testing.T) {
	tc.SkipIfShort(t)
	server := s3server.Start(t)
	open := func(t *testing.T, prefix string) (*repository, *s3server.Proxy) {
		proxy := server.Proxy(t)
		return &repository{t: t, location: server.URL(prefix), flags: proxy.Flags(), env: server.Env()}, proxy
	}
	const storeFailures = `braid_backup_failures_total{operation="store"}`

	t.Run("broken requests", func(t *testing.T) {
		r, proxy := open(t, "broken")
		identity, _ := newKey(t)
		r.flags = append(r.flags, "--identity-file", identity)
		source := newBraid(t, 1).start()
		b := r.backup(source, "--full-interval=3s", "--s3-retry-timeout=1s").await(1)
		rng, broken := mathrand.New(mathrand.NewPCG(*seed, 0)), 0
		faults := []s3server.Fault{s3server.Unavailable, s3server.CutRequest, s3server.LoseResponse, s3server.CutResponse}
		proxy.SetRule(func(*http.Request) s3server.Fault {
			if rng.IntN(6) > 0 {
				return s3server.Pass
			}
			broken++
			return faults[rng.IntN(len(faults))]
		})
		g := randomhistory.New(source.client, *seed)
		g.NoCompaction, g.NoAuth = true, true
		for range 40 {
			tc.Must(t, g.Run(t.Context(), 3))
			b.await(source.revision())
		}
		tc.Must(t, g.Settle(t.Context()))
		want := tc.Value(randomhistory.RecordKeys(t.Context(), source.client))(t)
		b.await(want.Revision)
		revisions, err := compareHistory(r, want, "--from-full=1")
		tc.Must(t, err)
		proxy.SetRule(nil)
		r.run("backup", "--verify")
		t.Logf("%d revisions are equal after %d broken requests", revisions, broken)
	})

	// More than fits in the spool's memory is written, and compacted at the source.
	t.Run("outage", func(t *testing.T) {
		r, proxy := open(t, "outage")
		source := newBraid(t, 1).start()
		b := r.backup(source, "--s3-retry-timeout=1s").await(source.put("k", "before"))
		proxy.Set(s3server.Unavailable)
		b.awaitMetric(storeFailures, patience, func(n float64) bool { return n > 0 })
		during, value := source.put("k", "during"), make([]byte, 1<<20)
		for range 30 {
			tc.Value(rand.Read(value))(t)
			source.put("k", string(value))
		}
		b.awaitMetric("braid_backup_spool_bytes", patience, func(n float64) bool { return n >= 30<<20 })
		end := source.put("k", "after")
		tc.Value(source.client.Compact(t.Context(), end))(t)
		b.awaitMetric("braid_backup_age_seconds", patience, func(age float64) bool { return age > 1 })
		proxy.Set(s3server.Pass)
		b.await(end)
		r.expect("k=during", toRevision(during))
		r.expect("k=after")
		r.run("backup", "--verify")

		tc.Must(t, server.Restart())
		b.await(source.put("k", "restarted")).stop()
		r.expect("k=restarted")
	})

	t.Run("killed during an upload, with a paged listing", func(t *testing.T) {
		r, proxy := open(t, "paged")
		source := newBraid(t, 1).start()
		b := r.backup(source).await(source.put("k", "1"))
		stalled := make(chan struct{}, 1)
		proxy.SetRule(func(req *http.Request) s3server.Fault {
			if req.Method != http.MethodPut || !strings.Contains(req.URL.Path, "/log/") {
				return s3server.Pass
			}
			select {
			case stalled <- struct{}{}:
			default:
			}
			return s3server.CutRequest
		})
		rev := source.put("k", "2")
		<-stalled
		b.kill()
		proxy.SetRule(nil)
		// Leftovers of an earlier writer, which sort before the live parts and fill more than a page.
		const leftovers = "paged/log/000000000000-000000000"
		for i := range 1100 {
			tc.Must(t, server.Put(fmt.Sprintf("%s/000000000000-%012d", leftovers, i), []byte("left over")))
		}
		b = r.backup(source).await(rev)
		bounds.Eventually(t, "the sweep", func(context.Context) error {
			if left := tc.Value(server.List(leftovers))(t); len(left) > 0 {
				return fmt.Errorf("%d leftovers remain", len(left))
			}
			return nil
		})
		second := r.backup(source)
		b.exits(1, "another process has taken over")
		if second.await(rev).stop(); strings.Contains(b.Output(), "damaged") {
			t.Error("the sweep missed live objects")
		}
		r.expect("k=2")
		parts := tc.Value(server.List("paged/log"))(t)
		tc.Must(t, server.Delete(parts[len(parts)-1]))
		r.refusesRestore("is missing")
	})

	t.Run("emptied bucket", func(t *testing.T) {
		r, _ := open(t, "emptied")
		source, work := newBraid(t, 1).start(), "--work-dir="+t.TempDir()
		b := r.backup(source, work).await(source.put("k", "1"))
		bounds.Eventually(t, "emptying the bucket", func(context.Context) error {
			left := tc.Value(server.List("emptied"))(t)
			for _, key := range left {
				if err := server.Delete(key); err != nil {
					return err
				}
			}
			if len(left) > 0 || !strings.Contains(b.Output(), "the repository has disappeared") {
				return fmt.Errorf("the backup still writes: %q", left)
			}
			return nil
		})
		b.kill()
		r.refuses("has disappeared", "backup", continuous(source, work)...)
		r.backup(source, work, "--new-repository").await(source.put("k", "2")).stop()
		r.expect("k=2")
	})

	t.Run("one-off backup", func(t *testing.T) {
		r, _ := open(t, "once")
		source := newBraid(t, 1).start()
		source.put("k", "v")
		r.refusesRestore("is not a backup")
		r.run("backup", "--endpoints", source.Endpoints()[0])
		r.expect("k=v")
	})
}
