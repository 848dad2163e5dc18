package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	// probePrefix starts the name of an object that tests the server.
	probePrefix = ".probe-"
	// probeAge protects a running probe from Sweep, which would make the server look unsafe.
	probeAge = time.Hour
)

// ErrUnsafeServer reports a server on which two writers could overwrite each other.
var ErrUnsafeServer = errors.New("the S3 server does not support conditional writes (If-None-Match), so two writers could overwrite each other")

// probe writes one name twice, and expects the server to refuse the second write.
func (s *S3) probe(ctx context.Context) error {
	// Some servers would create a mistyped bucket at the first write.
	if err := s.list(ctx, probePrefix, "", func(Info) bool { return false }); err != nil {
		return fmt.Errorf("cannot write to %s: %w", s, err)
	}
	first := s.newWriter(ctx, probePrefix+rand.Text())
	first.buf = []byte("probe")
	err := first.putWhole()
	if errorCode(err) == minio.AccessDenied && s.sse == nil {
		err = fmt.Errorf("%w; if the bucket's policy requires server-side encryption, pass --s3-sse", err)
	} else if err == nil {
		err = s.probeTaken(first)
		cleanup, cancel := cleanupContext(ctx)
		defer cancel()
		err = errors.Join(err, s.delete(cleanup, first.name))
	}
	if errorCode(err) == minio.NotImplemented {
		err = fmt.Errorf("%w: %w", ErrUnsafeServer, err)
	}
	if err != nil && s3utils.IsGoogleEndpoint(*s.client().EndpointURL()) {
		err = fmt.Errorf("%w; Google Cloud Storage is not supported", err)
	}
	if err != nil {
		return fmt.Errorf("cannot write to %s: %w", s, err)
	}
	return nil
}

func (s *S3) probeTaken(first *s3Writer) error {
	err := s.retry(first.ctx, func() error {
		own, err := first.ownsObject()
		if err == nil && !own {
			return permanent{errors.New("the S3 server does not keep objects' metadata")}
		}
		return err
	})
	if err != nil {
		return err
	}
	second := s.newWriter(first.ctx, first.name)
	second.buf = []byte("second writer")
	if err := second.putWhole(); !errors.Is(err, ErrExists) {
		return cmp.Or(err, ErrUnsafeServer)
	}
	return nil
}
