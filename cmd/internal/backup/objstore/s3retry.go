package objstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"

	"braid/cmd/internal/base/failure"
	"braid/internal/backoff"
)

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 2 * time.Second
	// cleanupTimeout bounds a removal that may follow a cancellation.
	cleanupTimeout = 15 * time.Second
)

// permanent is an error that a repeated request would not cure.
type permanent struct{ error }

// retry repeats request until it succeeds, fails permanently, or has been failing for RetryTimeout.
func (s *S3) retry(ctx context.Context, request func() error) error {
	var deadline time.Time
	pauses := backoff.New(backoffMin, backoffMax)
	for {
		pause := pauses.Next()
		client := s.client()
		err := request()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if p, ok := errors.AsType[permanent](err); ok {
			return p.error
		}
		if region := otherRegion(err); region != "" && client == s.guessed {
			// Without the permission s3:GetBucketLocation, only a refusal names the region.
			located, err := s.connect(region)
			if err != nil {
				return err
			}
			s.core.CompareAndSwap(client, located)
			continue
		}
		if !transient(err) {
			return s.describe(err)
		}
		if deadline.IsZero() {
			deadline = time.Now().Add(s.options.RetryTimeout)
		} else if time.Now().After(deadline) {
			return fmt.Errorf("gave up after %v: %w", s.options.RetryTimeout, s.describe(err))
		}
		if s.options.OnRetry != nil {
			s.options.OnRetry(s.describe(err))
		}
		if backoff.Sleep(ctx, pause/2+rand.N(pause/2)) != nil {
			return fmt.Errorf("%w; the last attempt: %w", ctx.Err(), s.describe(err))
		}
	}
}

// otherRegion returns the bucket's region, if a request was refused because it was meant for another.
func otherRegion(err error) string {
	r, _ := errors.AsType[minio.ErrorResponse](err)
	if r.StatusCode == http.StatusMovedPermanently || r.StatusCode == http.StatusTemporaryRedirect ||
		r.Code == minio.AuthorizationHeaderMalformed || r.Code == minio.InvalidRegion {
		return r.Region
	}
	return ""
}

// full recognizes the refusals of Ceph and MinIO.
func full(r minio.ErrorResponse) bool {
	return r.StatusCode == http.StatusInsufficientStorage || strings.HasSuffix(r.Code, "QuotaExceeded")
}

func transient(err error) bool {
	r, responded := errors.AsType[minio.ErrorResponse](err)
	if !responded {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return !untrusted && !errors.Is(err, http.ErrSchemeMismatch)
	}
	switch r.Code {
	case "InternalError", "SlowDown", "RequestTimeout", "IncompleteBody", "BadDigest", "ConditionalRequestConflict", "OperationAborted":
		return true
	}
	// An error can also arrive in the body of a response that began as a success.
	return r.StatusCode >= 500 && r.StatusCode != http.StatusNotImplemented && !full(r) || r.StatusCode == http.StatusOK ||
		r.StatusCode == http.StatusTooManyRequests || r.StatusCode == http.StatusRequestTimeout
}

// requestError is a failed request. It wraps nothing: a missing token file, for example, must not read as a missing
// object.
type requestError struct {
	code, text string
	full       bool
	kind       failure.Code
}

func (e requestError) Error() string { return e.text }

var _ failure.Coder = requestError{}

func (e requestError) FailureCode() failure.Code { return e.kind }

func (e requestError) Is(target error) bool { return e.full && target == syscall.ENOSPC }

func (s *S3) describe(err error) error {
	r, responded := errors.AsType[minio.ErrorResponse](err)
	if !responded {
		return requestError{text: err.Error(), kind: failure.CodeOf(err)}
	}
	what, kind := "the S3 request failed", failure.Other
	switch {
	case r.Code == minio.NoSuchBucket:
		what, kind = fmt.Sprintf("bucket %s does not exist at %s", s.bucket, s.client().EndpointURL()), failure.NotFound
	case r.Code == "InvalidAccessKeyId" || r.Code == "SignatureDoesNotMatch" || r.Code == "ExpiredToken":
		what, kind = "the S3 server rejected the credentials", failure.Denied
	case r.Code == minio.AccessDenied:
		what, kind = "access denied: check the S3 credentials and their permissions", failure.Denied
	case otherRegion(err) != "":
		what = fmt.Sprintf("bucket %s is in region %q", s.bucket, r.Region)
	}
	return requestError{r.Code, fmt.Sprintf("%s (%.300q)", what, r.Code+": "+r.Error()), full(r), kind}
}

// errorCode returns S3's code for an error of retry.
func errorCode(err error) string {
	e, _ := errors.AsType[requestError](err)
	return e.code
}

func cleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}
