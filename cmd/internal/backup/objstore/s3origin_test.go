package objstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
)

func TestS3OutlastsAProxysResponses(t *testing.T) {
	var failures, status atomic.Int32
	m := newMock(t, func(w http.ResponseWriter, _ *http.Request) bool {
		if failures.Add(-1) < 0 {
			return false
		}
		w.WriteHeader(int(status.Load()))
		fmt.Fprint(w, "<html><body>back soon</body></html>")
		return true
	})
	s := m.open(t, objstore.S3Options{Endpoint: "http://127.0.0.1:1", Region: "test"})
	check(t, objstore.Put(t.Context(), s, "x", []byte("data")))
	fail := func(code, times int32) {
		status.Store(code)
		failures.Store(times)
	}

	fail(http.StatusNotFound, 2)
	if got := must(objstore.Get(t.Context(), s, "x"))(t); string(got) != "data" {
		t.Errorf("read %q", got)
	}
	for _, code := range []int32{http.StatusNotFound, http.StatusOK} {
		fail(code, 2)
		listed := 0
		for _, err := range s.List(t.Context(), "", "") {
			check(t, err)
			listed++
		}
		if listed != 1 {
			t.Errorf("listed %d objects after status %d", listed, code)
		}
	}
	fail(http.StatusNotFound, 2)
	check(t, s.Delete(t.Context(), "x"))
	if _, err := objstore.Get(t.Context(), s, "x"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after the deletion: %v", err)
	}
}

func TestS3LastingProxyErrorIsNoAbsence(t *testing.T) {
	staticCredentials(t)
	o := serve(t, http.NotFound)
	o.RetryTimeout = 200 * time.Millisecond
	_, err := objstore.Get(t.Context(), must(objstore.NewS3("s3://bucket", o))(t), "x")
	if err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "gave up") {
		t.Errorf("got %v", err)
	}
}

// A multipart upload asks with HEAD whether its name is free, because some servers ignore its condition.
func TestS3ProxyErrorDoesNotFreeAName(t *testing.T) {
	var failures atomic.Int32
	m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
		if completes(r) {
			r.Header.Del("If-None-Match")
		}
		if r.Method != http.MethodHead || failures.Add(-1) < 0 {
			return false
		}
		http.NotFound(w, r)
		return true
	})
	s := m.open(t, objstore.S3Options{Endpoint: "http://127.0.0.1:1", Region: "test"})
	check(t, objstore.Put(t.Context(), s, "x", []byte("data")))
	failures.Store(1)
	err := objstore.Put(t.Context(), s, "x", bytes.Repeat([]byte{1}, 9<<20))
	if !errors.Is(err, objstore.ErrExists) {
		t.Errorf("a second write returned %v", err)
	}
}
