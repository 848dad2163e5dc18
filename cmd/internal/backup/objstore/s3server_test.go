package objstore_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/backup/objstore"
)

// These tests need a real server, which cmd/tests/suites/s3 provides.

// multipartBytes makes an object of two parts.
const multipartBytes = 8<<20 + 1

// realS3 returns an empty store. If intercept is set, requests go to it instead of to the server.
func realS3(t *testing.T, intercept func(w http.ResponseWriter, r *http.Request, server http.Handler)) objstore.Store {
	endpoint, bucket := os.Getenv("BRAID_TEST_S3_ENDPOINT"), os.Getenv("BRAID_TEST_S3_BUCKET")
	if endpoint == "" {
		t.Skip("run by cmd/tests/suites/s3")
	}
	if intercept != nil {
		server := httputil.NewSingleHostReverseProxy(must(url.Parse(endpoint))(t))
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, server) }))
		t.Cleanup(proxy.Close)
		endpoint = proxy.URL
	}
	return must(objstore.NewS3("s3://"+bucket+"/contract/"+rand.Text(), objstore.S3Options{Endpoint: endpoint}))(t)
}

func TestS3Server(t *testing.T) {
	realS3(t, nil)
	testStore(t, func(t *testing.T) objstore.Store { return realS3(t, nil) }, 0, 100, multipartBytes)
}

func TestS3ServerSweep(t *testing.T) { testSweep(t, realS3(t, nil), multipartBytes) }

// The first attempt of each commit is cut, after it took effect or after another writer took the name.
func TestS3ServerLostResponse(t *testing.T) {
	for _, size := range []int{100, multipartBytes} {
		var onCommit atomic.Pointer[func(forward func())]
		s := realS3(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
			if r.Header.Get("If-None-Match") != "" && !strings.Contains(r.URL.Path, ".probe-") {
				if f := onCommit.Swap(nil); f != nil {
					(*f)(func() { server.ServeHTTP(httptest.NewRecorder(), r) })
					panic(http.ErrAbortHandler)
				}
			}
			server.ServeHTTP(w, r)
		})
		data := random(1, size)
		onCommit.Store(new(func(forward func()) { forward() }))
		check(t, objstore.Put(t.Context(), s, "own", data))
		expect(t, s, "own", data)
		if onCommit.Load() != nil {
			t.Fatal("no commit was cut")
		}
		onCommit.Store(new(func(func()) {
			if err := objstore.Put(t.Context(), s, "taken", []byte("other")); err != nil {
				t.Error(err)
			}
		}))
		if err := objstore.Put(t.Context(), s, "taken", data); !errors.Is(err, objstore.ErrExists) {
			t.Errorf("%d bytes: %v", size, err)
		}
		expect(t, s, "taken", []byte("other"))
	}
}

func TestS3ServerPagedListing(t *testing.T) {
	var pages, failEvery atomic.Int32
	s := realS3(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if every := failEvery.Load(); r.URL.Query().Has("list-type") && every > 0 && pages.Add(1)%every == 0 {
			panic(http.ErrAbortHandler)
		}
		server.ServeHTTP(w, r)
	})
	var want []string
	var g errgroup.Group
	g.SetLimit(8)
	for i := range 2100 {
		name := fmt.Sprintf("segments/%d/%04d", i/700, i)
		want = append(want, name)
		g.Go(func() error { return objstore.Put(t.Context(), s, name, nil) })
	}
	check(t, g.Wait())
	for _, every := range []int32{0, 2} {
		failEvery.Store(every)
		for _, skip := range []int{0, 699, 1099} {
			if got := names(t, s, "segments/", want[skip]); !slices.Equal(got, want[skip+1:]) {
				t.Errorf("one in %d requests fails: got %d names after %s, want %d", every, len(got), want[skip], len(want)-skip-1)
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last error
	for _, last = range s.List(ctx, "", "") {
		cancel()
	}
	if !errors.Is(last, context.Canceled) {
		t.Errorf("a listing that was cancelled between pages ended with %v", last)
	}
}

func TestS3ServerObjectReplacedDuringRead(t *testing.T) {
	var cut atomic.Bool
	s := realS3(t, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if !cut.Swap(false) {
			server.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		server.ServeHTTP(whole, r)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		w.Write(whole.Body.Next(500))
	})
	check(t, objstore.Put(t.Context(), s, "x", random(1, 1000)))
	cut.Store(true)
	r := must(s.Open(t.Context(), "x"))(t)
	defer r.Close()
	check(t, errors.Join(s.Delete(t.Context(), "x"), objstore.Put(t.Context(), s, "x", random(2, 1000))))
	if _, err := io.ReadAll(r); err == nil || !strings.Contains(err.Error(), "replaced") {
		t.Errorf("got %v", err)
	}
}

func TestS3ServerMemoryIsBounded(t *testing.T) {
	const mib, allowedMiB = 48, 20
	s, chunk := realS3(t, nil), random(1, 1<<20)
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	base, w := live(), must(s.Create(t.Context(), "x"))(t)
	for range mib {
		must(w.Write(chunk))(t)
	}
	writing := live() - base
	check(t, w.Commit())
	r := must(s.Open(t.Context(), "x"))(t)
	defer r.Close()
	must(io.CopyN(io.Discard, r, mib<<20-1))(t)
	if reading := live() - base; max(writing, reading) > allowedMiB<<20 {
		t.Errorf("a writer holds %d bytes, and a reader %d", writing, reading)
	}
}
