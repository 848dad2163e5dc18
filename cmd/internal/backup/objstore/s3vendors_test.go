package objstore_test

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
)

var mockEndpoint = objstore.S3Options{Endpoint: "http://s3.test"}

func roundTrip(t *testing.T, s objstore.Store) {
	t.Helper()
	for name, size := range map[string]int{"small": 100, "large": multipartBytes} {
		data := random(1, size)
		check(t, objstore.Put(t.Context(), s, name, data))
		expect(t, s, name, data)
	}
}

// The documented permissions lack s3:GetBucketLocation.
func TestS3FindsTheRegion(t *testing.T) {
	for code, status := range map[string]int{"PermanentRedirect": 301, "AuthorizationHeaderMalformed": 400} {
		t.Run(code, func(t *testing.T) {
			m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Query().Has("location") {
					return refuse(w, http.StatusForbidden, "AccessDenied")
				}
				w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
				right := strings.Contains(r.Host, ".eu-west-1.") && strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/")
				return !right && refuse(w, status, code)
			})
			roundTrip(t, m.open(t, objstore.S3Options{}))
			// What the operator has chosen stays.
			for _, o := range []objstore.S3Options{{Region: "us-east-2"}, {Endpoint: "https://s3.us-east-2.amazonaws.com"}} {
				if _, err := objstore.Get(t.Context(), m.open(t, o), "small"); err == nil || !strings.Contains(err.Error(), `is in region "eu-west-1"`) {
					t.Errorf("%+v: %v", o, err)
				}
			}
		})
	}
}

func TestS3KeepsAnAmazonEndpoint(t *testing.T) {
	for _, c := range []struct{ host, region, want string }{
		{host: "s3.eu-west-1.amazonaws.com"},
		{host: "s3.eu-west-1.amazonaws.com", region: "eu-west-1"},
		{host: "s3.dualstack.eu-west-1.amazonaws.com"},
		{host: "s3-fips.us-east-2.amazonaws.com"},
		{host: "s3.xx-new-9.amazonaws.com"},
		{host: "s3.amazonaws.com", region: "eu-west-1", want: "s3.eu-west-1.amazonaws.com"},
		{host: "s3.us-east-2.amazonaws.com", region: "eu-west-1", want: "s3.eu-west-1.amazonaws.com"},
	} {
		m := newMock(t, nil)
		check(t, objstore.Put(t.Context(), m.open(t, objstore.S3Options{Endpoint: "https://" + c.host, Region: c.region}), "x", nil))
		if got := slices.Sorted(maps.Keys(m.hosts)); !slices.Equal(got, []string{"bucket." + cmp.Or(c.want, c.host)}) {
			t.Errorf("%+v: requests went to %q", c, got)
		}
	}
}

func TestS3EncryptionHeader(t *testing.T) {
	for _, c := range [][2]string{{"AES256", ""}, {"aws:kms", ""}, {"aws:kms", "alias/backups"}} {
		m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
			var want [2]string
			if q := r.URL.Query(); r.Method == http.MethodPut && !q.Has("uploadId") || r.Method == http.MethodPost && q.Has("uploads") {
				want = c
			}
			got := [2]string{r.Header.Get("X-Amz-Server-Side-Encryption"), r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id")}
			return got != want && refuse(w, http.StatusForbidden, "AccessDenied")
		})
		o := mockEndpoint
		if err := objstore.Put(t.Context(), m.open(t, o), "x", nil); err == nil || !strings.Contains(err.Error(), "--s3-sse") {
			t.Errorf("without the header: %v", err)
		}
		o.SSE, o.KMSKey = c[0], c[1]
		roundTrip(t, m.open(t, o))
	}
}

// MinIO lists the uploads of one exact name, or all of the bucket.
func TestS3SweepsUploadsThatAPrefixDoesNotList(t *testing.T) {
	denyAll := false
	m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
		if q := r.URL.Query(); q.Has("uploads") && q.Get("prefix") != "" {
			r.URL.RawQuery = "uploads&prefix=nothing"
		} else if q.Has("uploads") && denyAll {
			return refuse(w, http.StatusForbidden, "AccessDenied")
		}
		return false
	})
	m.uploads["own"], m.uploads["foreign"] = mockObject{key: "prefix/x"}, mockObject{key: "prefix2/x"}
	s := m.open(t, mockEndpoint)
	check(t, s.Sweep(t.Context(), "", time.Now()))
	if left := slices.Sorted(maps.Keys(m.uploads)); !slices.Equal(left, []string{"foreign"}) {
		t.Errorf("left %q", left)
	}
	denyAll = true
	check(t, s.Sweep(t.Context(), "", time.Now()))
}

func TestS3WithoutConditionsOnMultipartUploads(t *testing.T) {
	for name, quirk := range map[string]func(http.ResponseWriter, *http.Request) bool{
		"ignored": func(_ http.ResponseWriter, r *http.Request) bool {
			if completes(r) {
				r.Header.Del("If-None-Match")
			}
			return false
		},
		"refused": func(w http.ResponseWriter, r *http.Request) bool {
			return completes(r) && r.Header.Get("If-None-Match") != "" && refuse(w, http.StatusNotImplemented, "NotImplemented")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMock(t, quirk).open(t, mockEndpoint)
			roundTrip(t, s)
			if err := objstore.Put(t.Context(), s, "small", random(2, multipartBytes)); !errors.Is(err, objstore.ErrExists) {
				t.Errorf("a large object on a taken name: %v", err)
			}
			expect(t, s, "small", random(1, 100))
		})
	}
}

func TestS3NamesGoogleAsUnsupported(t *testing.T) {
	m := newMock(t, func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del("If-None-Match")
		return false
	})
	err := objstore.Put(t.Context(), m.open(t, objstore.S3Options{Endpoint: "https://storage.googleapis.com"}), "x", nil)
	if !errors.Is(err, objstore.ErrUnsafeServer) || !strings.Contains(err.Error(), "Google Cloud Storage is not supported") {
		t.Errorf("got %v", err)
	}
}

// After a conflict, Amazon S3 never completes that upload.
func TestS3ConflictEndsAnUpload(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var conflicted string
	m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
		id := r.URL.Query().Get("uploadId")
		if !completes(r) || !strings.HasSuffix(r.URL.Path, "/x") || conflicted != "" && id != conflicted {
			return false
		}
		if id == conflicted {
			cancel()
		}
		conflicted = id
		return refuse(w, http.StatusConflict, "ConditionalRequestConflict")
	})
	s, data := m.open(t, mockEndpoint), random(1, multipartBytes)
	if err := objstore.Put(ctx, s, "x", data); !errors.Is(err, objstore.ErrUploadLost) || m.unfinished() > 0 {
		t.Fatalf("got %v, with %d unfinished uploads", err, m.unfinished())
	}
	check(t, objstore.Put(ctx, s, "x", data))
	expect(t, s, "x", data)
}

func TestS3RecognizesAFullBucket(t *testing.T) {
	for code, status := range map[string]int{"QuotaExceeded": 403, "XMinioAdminBucketQuotaExceeded": 400, "XMinioStorageFull": 507, "AccessDenied": 403} {
		m := newMock(t, func(w http.ResponseWriter, r *http.Request) bool {
			return r.Method == http.MethodPut && refuse(w, status, code)
		})
		m.objects["prefix/old"] = mockObject{}
		s := m.open(t, mockEndpoint)
		if err := objstore.Put(t.Context(), s, "x", nil); err == nil || objstore.IsFull(err) == (code == "AccessDenied") {
			t.Errorf("%s: %v", code, err)
		}
		check(t, s.Delete(t.Context(), "old"))
		expectAbsent(t, s, "old")
	}
}
