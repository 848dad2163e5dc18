package s3

import (
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"braid/cmd/tests/s3server"
	tc "braid/cmd/tests/testcluster"
)

func secondPart(r *http.Request) bool { return r.URL.Query().Get("partNumber") == "2" }

// interrupt gives a fault to the first matching request and to all that follow. The function that it returns
// waits for that request.
func (s *site) interrupt(match func(*http.Request) bool, fault s3server.Fault) (wait func()) {
	reached, began := make(chan struct{}), false
	s.proxy.SetRule(func(r *http.Request) s3server.Fault {
		if !began && match(r) {
			began = true
			close(reached)
		}
		if began {
			return fault
		}
		return s3server.Pass
	})
	return func() { <-reached }
}

// Every distinct request fails once. A download that was resumed is not broken again.
func TestEveryRequestFailsOnce(t *testing.T) {
	for name, fault := range map[string]s3server.Fault{
		"unavailable": s3server.Unavailable, "cutRequest": s3server.CutRequest, "loseResponse": s3server.LoseResponse, "cutResponse": s3server.CutResponse,
	} {
		t.Run(name, func(t *testing.T) {
			s, seen := newSite(t), map[string]bool{}
			rule := func(r *http.Request) s3server.Fault {
				request := r.Method + r.URL.String() + r.Header.Get("X-Amz-Meta-Braid-Writer")
				if seen[request] {
					return s3server.Pass
				}
				seen[request] = true
				return fault
			}
			s.proxy.SetRule(rule)
			_, identity := newKey(t)
			s.backup(identity).Succeeds("retrying")
			s.restores(identity)
		})
	}
}

// Only this test and the next are parallel: a node serves two backups at a time.
func TestStalls(t *testing.T) {
	tc.SkipIfShort(t)
	t.Parallel()
	const timeout = "--s3-retry-timeout=10s"
	s, stalls := newSite(t), make(chan struct{}, 2)
	var upload, download sync.Once
	s.proxy.SetRule(func(r *http.Request) (f s3server.Fault) {
		if secondPart(r) {
			upload.Do(func() { f = s3server.StallRequest })
		} else if r.Method == http.MethodGet && path.Base(r.URL.Path) == "range-000000.zst" {
			download.Do(func() { f = s3server.StallResponse })
		}
		if f != s3server.Pass {
			stalls <- struct{}{}
		}
		return f
	})
	s.backup(timeout).Succeeds("stalled")
	s.restores(timeout)
	if len(stalls) != 2 {
		t.Errorf("%d stalls", len(stalls))
	}
}

func TestLongOutage(t *testing.T) {
	tc.SkipIfShort(t)
	t.Parallel()
	const timeout = "--s3-retry-timeout=2s"
	s := newSite(t)
	s.interrupt(secondPart, s3server.Unavailable)
	s.backup(timeout).fails("gave up after 2s")
	s.proxy.Set(s3server.Pass)
	s.unreadable("the backup is incomplete")

	s = newSite(t)
	s.backup().Succeeds()
	s.proxy.SetRule(func(r *http.Request) s3server.Fault {
		if r.Header.Get("Range") != "" {
			return s3server.Unavailable
		} else if path.Base(r.URL.Path) == "range-000000.zst" {
			return s3server.CutResponse
		}
		return s3server.Pass
	})
	s.unreadable("range-000000.zst: gave up after 2s", timeout)
}

func TestServerKilledDuringUpload(t *testing.T) {
	tc.SkipIfShort(t)
	s := newSite(t)
	wait := s.interrupt(secondPart, s3server.Unavailable)
	p := s.backup()
	wait()
	server.Kill()
	s.proxy.Set(s3server.Pass)
	tc.Must(t, server.Restart())
	p.Succeeds()
	s.restores()
}

func TestKilledDuringUpload(t *testing.T) {
	s := newSite(t)
	wait := s.interrupt(secondPart, s3server.StallRequest)
	p := s.backup()
	wait()
	tc.Must(t, p.Cmd.Process.Kill())
	p.fails("")
	s.proxy.Set(s3server.Pass)
	names, uploads := s.contents()
	if !slices.Equal(names, []string{"INCOMPLETE", "auth.zst"}) || uploads != 1 {
		t.Fatalf("objects %q, %d uploads", names, uploads)
	}
	s.unreadable("the backup is incomplete")
	s.backup().fails("is not empty")

	for _, name := range names {
		tc.Must(t, server.Delete(s.prefix+"/"+name))
	}
	s.backup().Succeeds()
	s.verify().Succeeds()
	if _, uploads := s.contents(); uploads > 0 {
		t.Error("the next backup kept the unfinished upload")
	}
}

func TestCancelledDuringUpload(t *testing.T) {
	s := newSite(t)
	wait := s.interrupt(secondPart, s3server.StallRequest)
	p := s.backup()
	wait()
	s.proxy.Set(s3server.Pass)
	tc.Must(t, p.Cmd.Process.Signal(syscall.SIGINT))
	p.fails("backup cancelled")
	s.expectEmpty()
}

func TestServerIgnoresConditions(t *testing.T) {
	ignore := func(method string) *site {
		s := newSite(t)
		s.proxy.SetRule(func(r *http.Request) s3server.Fault {
			if r.Method == method {
				return s3server.IgnoreCondition
			}
			return s3server.Pass
		})
		return s
	}
	// PUT writes a small object, and POST completes a multipart upload.
	s := ignore(http.MethodPut)
	s.backup().fails("does not support conditional writes")
	s.expectEmpty()
	s = ignore(http.MethodPost)
	s.backup().Succeeds()
	s.verify().Succeeds()
}

// After a conflict, Amazon S3 never completes that upload.
func TestConflictStartsOver(t *testing.T) {
	s, conflicted := newSite(t), ""
	s.proxy.SetRule(func(r *http.Request) s3server.Fault {
		id := r.URL.Query().Get("uploadId")
		if r.Method != http.MethodPost || id == "" || !strings.HasSuffix(r.URL.Path, ".zst") || conflicted != "" && id != conflicted {
			return s3server.Pass
		}
		conflicted = id
		return s3server.Conflict
	})
	s.backup("--s3-retry-timeout=10s").Succeeds()
	s.proxy.SetRule(nil)
	s.verify().Succeeds()
	if _, uploads := s.contents(); conflicted == "" || uploads > 0 {
		t.Errorf("upload %q had a conflict, and %d remain", conflicted, uploads)
	}
}
