package objstore_test

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
)

// cleanEnvironment hides the machine's AWS settings, and returns the path of an absent credentials file.
func cleanEnvironment(t *testing.T) string {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	dir := t.TempDir()
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(dir, "config"))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(dir, "credentials"))
	return filepath.Join(dir, "credentials")
}

func serve(t *testing.T, handler http.HandlerFunc) objstore.S3Options {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return objstore.S3Options{Endpoint: server.URL, Region: "test"}
}

func TestS3Credentials(t *testing.T) {
	file := cleanEnvironment(t)
	roleRequests := make(chan struct{}, 100)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		roleRequests <- struct{}{}
		fmt.Fprint(w, `{"AccessKeyId": "role", "SecretAccessKey": "s", "Expiration": "2200-01-01T00:00:00Z"}`)
	}).Endpoint)
	o := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		fmt.Fprint(w, r.Header.Get("Authorization"))
	})
	expectKey := func(want string) {
		t.Helper()
		got := must(objstore.Get(t.Context(), must(objstore.NewS3("s3://bucket", o))(t), "x"))(t)
		if !strings.Contains(string(got), "Credential="+want+"/") {
			t.Errorf("signed with %q, want key %s", got, want)
		}
	}
	for _, content := range []string{"", "[default]\naws_secret_access_key hunter2\n"} {
		if _, err := objstore.NewS3("s3://bucket", o); !errors.Is(err, objstore.ErrNoCredentials) {
			t.Errorf("without credentials: %v", err)
		}
		check(t, os.WriteFile(file, []byte(content), 0o600))
	}
	if _, err := objstore.NewS3("s3://bucket", o); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("malformed file: %v", err)
	}
	check(t, os.WriteFile(file, []byte("[default]\naws_access_key_id=file\naws_secret_access_key=s\n"), 0o600))
	expectKey("file")
	t.Setenv("AWS_ACCESS_KEY_ID", "environment")
	if _, err := objstore.NewS3("s3://bucket", o); err == nil {
		t.Error("accepted a key without its secret")
	}
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	expectKey("environment")
	if len(roleRequests) > 0 {
		t.Error("asked for a role's credentials by default")
	}
	o.InstanceCredentials = true
	expectKey("role")
}

func staticCredentials(t *testing.T) {
	cleanEnvironment(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
}

func TestS3InvalidLocations(t *testing.T) {
	staticCredentials(t)
	const endpoint = "http://127.0.0.1:1"
	for _, c := range [][2]string{
		{"s3://", endpoint},
		{"s3://id:hunter2@bucket/x", endpoint},
		{"s3://id:hunter2/a@bucket/x", endpoint},
		{"s3://bucket/a//b", endpoint},
		{"s3://bucket/../b", endpoint},
		{"s3://bucket/a?secret=hunter2", endpoint},
		{"s3://bucket", "127.0.0.1:1"},
		{"s3://bucket", endpoint + "/bucket"},
		{"s3://bucket", "http://id:hunter2@127.0.0.1:1"},
	} {
		if _, err := objstore.NewS3(c[0], objstore.S3Options{Endpoint: c[1]}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", c, err)
		}
	}
}

// Only the server's word that the object is absent may read as such: callers decide on it.
func TestS3OnlyNoSuchKeyIsAbsence(t *testing.T) {
	staticCredentials(t)
	for code, status := range map[string]int{"NoSuchKey": 404, "NoSuchBucket": 404, "AccessDenied": 403, "InternalError": 500} {
		o := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>two\nlines</Message></Error>", code)
		})
		o.RetryTimeout = time.Minute
		if status == 500 {
			o.RetryTimeout = 100 * time.Millisecond
		}
		_, err := objstore.Get(t.Context(), must(objstore.NewS3("s3://bucket", o))(t), "x")
		if err == nil || errors.Is(err, fs.ErrNotExist) != (code == "NoSuchKey") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", code, err)
		}
	}
}

func TestS3RefusesUnorderedListing(t *testing.T) {
	staticCredentials(t)
	s := must(objstore.NewS3("s3://bucket", serve(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<ListBucketResult><Contents><Key>b</Key></Contents><Contents><Key>a</Key></Contents></ListBucketResult>")
	})))(t)
	var last error
	for _, last = range s.List(t.Context(), "", "") {
	}
	if last == nil || !strings.Contains(last.Error(), "order") {
		t.Errorf("got %v", last)
	}
}
