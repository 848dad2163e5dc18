package objstore_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"braid/cmd/internal/backup/objstore"
)

// mockS3 is one bucket, named "bucket". Its quirk sees each request first, and may respond to it.
type mockS3 struct {
	quirk func(w http.ResponseWriter, r *http.Request) (responded bool)

	mu      sync.Mutex
	hosts   map[string]bool
	objects map[string]mockObject
	uploads map[string]mockObject // by id
	lastID  int
}

type mockObject struct {
	key, token string
	data       []byte
}

// newMock sends every connection of the stores that the test makes to the mock, whatever the endpoint's name.
func newMock(t *testing.T, quirk func(http.ResponseWriter, *http.Request) bool) *mockS3 {
	staticCredentials(t)
	m := &mockS3{quirk: quirk, hosts: map[string]bool{}, objects: map[string]mockObject{}, uploads: map[string]mockObject{}}
	server, original := httptest.NewServer(m), minio.DefaultTransport
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", server.Listener.Addr().String())
	}
	minio.DefaultTransport = func(bool) (*http.Transport, error) {
		return &http.Transport{DialContext: dial, DialTLSContext: dial}, nil
	}
	t.Cleanup(func() {
		minio.DefaultTransport = original
		server.Close()
	})
	return m
}

func (m *mockS3) open(t *testing.T, o objstore.S3Options) objstore.Store {
	o.RetryTimeout = time.Minute
	return must(objstore.NewS3("s3://bucket/prefix", o))(t)
}

func (m *mockS3) unfinished() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.uploads)
}

func refuse(w http.ResponseWriter, status int, code string) bool {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>refused</Message></Error>", code)
	return true
}

func completes(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

func (m *mockS3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hosts[r.Host] = true; m.quirk != nil && m.quirk(w, r) {
		return
	}
	key, q := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/"), "bucket/"), r.URL.Query()
	id, sent := q.Get("uploadId"), mockObject{key, r.Header.Get("X-Amz-Meta-Braid-Writer"), body}
	object, exists := m.objects[key]
	upload, began := m.uploads[id]
	w.Header().Set("ETag", `"tag"`)
	switch {
	case q.Has("location"):
		fmt.Fprint(w, "<LocationConstraint/>")
	case q.Has("list-type"):
		fmt.Fprint(w, "<ListBucketResult>")
		for _, key := range slices.Sorted(maps.Keys(m.objects)) {
			if strings.HasPrefix(key, q.Get("prefix")) && key > q.Get("start-after") {
				fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case q.Has("uploads") && r.Method == http.MethodGet:
		fmt.Fprint(w, "<ListMultipartUploadsResult>")
		for id, u := range m.uploads {
			if strings.HasPrefix(u.key, q.Get("prefix")) {
				fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>%s</UploadId><Initiated>2020-01-01T00:00:00Z</Initiated></Upload>", u.key, id)
			}
		}
		fmt.Fprint(w, "</ListMultipartUploadsResult>")
	case q.Has("uploads"):
		m.lastID++
		m.uploads[fmt.Sprint(m.lastID)] = sent
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%d</UploadId></InitiateMultipartUploadResult>", m.lastID)
	case id != "" && !began:
		refuse(w, http.StatusNotFound, "NoSuchUpload")
	case r.Method == http.MethodDelete:
		if delete(m.uploads, id); id == "" {
			delete(m.objects, key)
		}
		w.WriteHeader(http.StatusNoContent)
	case exists && r.Header.Get("If-None-Match") == "*":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case completes(r):
		m.objects[key] = upload
		delete(m.uploads, id)
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>bucket</Bucket></CompleteMultipartUploadResult>")
	case id != "":
		upload.data = append(upload.data, body...)
		m.uploads[id] = upload
	case r.Method == http.MethodPut:
		m.objects[key] = sent
	case !exists:
		refuse(w, http.StatusNotFound, "NoSuchKey")
	default:
		w.Header().Set("X-Amz-Meta-Braid-Writer", object.token)
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(string(object.data)))
	}
}
