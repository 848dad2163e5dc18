package objstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"braid/cmd/internal/base/trust"
)

// S3Scheme starts the URL of a store in a bucket.
const S3Scheme = "s3://"

// DefaultRetryTimeout leaves a backup time to resume before its node gives up on it.
const DefaultRetryTimeout = 2 * time.Minute

// S3Options say how to reach a bucket. Empty strings default to the AWS environment variables.
type S3Options struct {
	Endpoint string // a URL; by default Amazon's
	Region   string // by default the server is asked
	CAFile   string // replaces the system's certificates
	// PathStyle puts the bucket in the path, not the host name. If nil, only known cloud providers get host names.
	PathStyle *bool
	// InstanceCredentials takes credentials from the machine's, container's or pod's role instead of from the
	// environment or the shared files. Nothing else contacts a metadata service.
	InstanceCredentials bool
	// SSE asks the server to encrypt, with "AES256" or "aws:kms". KMSKey is optional, and only for the latter.
	SSE, KMSKey string
	// RetryTimeout is how long a request is repeated after its first failure.
	RetryTimeout time.Duration
	// OnRetry, if set, receives each error that is retried. Calls may be concurrent.
	OnRetry func(error)
}

// S3 is the store below a prefix of a bucket.
type S3 struct {
	core atomic.Pointer[minio.Core]
	// connect makes a client for a region. guessed is the first client, if nothing has named the region.
	connect  func(region string) (*minio.Core, error)
	guessed  *minio.Core
	sse      encrypt.ServerSide
	bucket   string
	prefix   string // empty, or ends with a slash
	options  S3Options
	verified atomic.Bool // the server honours conditional writes
}

// OptionError is a location or an option that is wrong as written.
type OptionError string

func (e OptionError) Error() string { return string(e) }

// NewS3 returns the store at s3://BUCKET/PREFIX. It does not contact the server.
func NewS3(location string, o S3Options) (*S3, error) {
	o.RetryTimeout = cmp.Or(o.RetryTimeout, DefaultRetryTimeout)
	s := &S3{options: o}
	if err := s.parseLocation(location); err != nil {
		return nil, err
	}
	named := cmp.Or(o.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	endpoint, err := parseEndpoint(cmp.Or(named, "https://s3.amazonaws.com"))
	if err != nil {
		return nil, err
	}
	switch {
	case o.SSE == "aws:kms":
		s.sse, err = encrypt.NewSSEKMS(o.KMSKey, nil)
	case o.SSE == "AES256" && o.KMSKey == "":
		s.sse = encrypt.NewSSE()
	case o.SSE != "" || o.KMSKey != "":
		err = OptionError(`invalid server-side encryption: it is "AES256" or "aws:kms", and only the latter takes a key`)
	}
	if err != nil {
		return nil, err
	}
	client := minio.Options{
		Secure:     endpoint.Scheme == "https",
		MaxRetries: 1, // counts attempts; retry repeats by time, and also covers response bodies
	}
	if o.PathStyle != nil {
		if client.BucketLookup = minio.BucketLookupDNS; *o.PathStyle {
			client.BucketLookup = minio.BucketLookupPath
		}
	}
	if client.Transport, err = newTransport(o); err != nil {
		return nil, err
	}
	if client.Creds, err = findCredentials(o.InstanceCredentials); err != nil {
		return nil, err
	}
	hostRegion := s3utils.GetRegionFromURL(*endpoint)
	s.connect = func(region string) (*minio.Core, error) {
		options := client
		options.Region = region
		c, err := minio.NewCore(endpoint.Host, &options)
		if err != nil {
			return nil, fmt.Errorf("invalid S3 endpoint: %w", err)
		}
		// The client replaces Amazon's host names with dual-stack ones from its own table, which lacks new regions.
		// Only its setting for acceleration keeps a name as it is, and that refuses buckets with dots.
		c.SetS3EnableDualstack(named == "" || strings.Contains(endpoint.Host, "dualstack"))
		if region != "" && region == hostRegion && !strings.Contains(s.bucket, ".") && !s3utils.IsAmazonExpressRegionalEndpoint(*endpoint) {
			c.SetS3TransferAccelerate(endpoint.Host)
		}
		return c, nil
	}
	region := cmp.Or(o.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), hostRegion)
	first, err := s.connect(region)
	if err != nil {
		return nil, err
	}
	if s.core.Store(first); region == "" {
		s.guessed = first
	}
	return s, nil
}

func (s *S3) client() *minio.Core { return s.core.Load() }

// Endpoint returns the server's URL.
func (s *S3) Endpoint() string { return s.client().EndpointURL().String() }

func (s *S3) parseLocation(location string) error {
	rest, isS3 := strings.CutPrefix(location, S3Scheme)
	s.bucket, s.prefix, _ = strings.Cut(strings.TrimSuffix(rest, "/"), "/")
	// The text stays out of the error: it may have credentials.
	if !isS3 || strings.Contains(s.bucket, ":") || s3utils.CheckValidBucketName(s.bucket) != nil {
		return OptionError("invalid bucket name: the form is s3://BUCKET/PREFIX, without a host or credentials")
	}
	if strings.Contains(s.prefix, "?") || s.prefix != "" && CheckName(s.prefix) != nil {
		return OptionError(`invalid prefix in the s3:// URL: it takes no "?" parameters, and no element may be empty or start with a dot`)
	}
	if s.prefix != "" {
		s.prefix += "/"
	}
	return nil
}

func parseEndpoint(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		return nil, OptionError("invalid S3 endpoint: the form is https://HOST[:PORT] or http://HOST[:PORT], without a bucket or credentials")
	}
	return u, nil
}

func newTransport(o S3Options) (http.RoundTripper, error) {
	t, err := minio.DefaultTransport(false)
	if err != nil {
		return nil, err
	}
	var next http.RoundTripper = t
	if file := cmp.Or(o.CAFile, os.Getenv("AWS_CA_BUNDLE")); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("failed to read the S3 CA bundle: %w", err)
		}
		t.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(trust.PlainPEM(pem)) {
			return nil, fmt.Errorf("the S3 CA bundle %s has no PEM certificate", file)
		}
		next = trust.Transport(t, file, nil)
	}
	return originGuard{stallGuard{next, min(stallTimeoutMax, o.RetryTimeout/2)}}, nil
}

func (s *S3) String() string { return strings.TrimSuffix(S3Scheme+s.bucket+"/"+s.prefix, "/") }

// Delete implements Store.
func (s *S3) Delete(ctx context.Context, name string) error {
	if err := CheckName(name); err != nil {
		return err
	}
	return s.delete(ctx, name)
}

func (s *S3) delete(ctx context.Context, name string) error {
	err := s.retry(ctx, func() error {
		return s.client().RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	})
	if err != nil && errorCode(err) != minio.NoSuchKey {
		return fmt.Errorf("failed to delete %s: %w", Path(s, name), err)
	}
	return nil
}
