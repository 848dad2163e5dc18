package objstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// probePrefix starts the name of an object that tests the server.
	probePrefix = ".probe-"
	// probeAge protects a running probe from Sweep, which would make the server look unsafe.
	probeAge = time.Hour
)

// ErrUnsafeServer reports a server on which two writers could overwrite each other.
var ErrUnsafeServer = errors.New("the S3 server does not support conditional writes (If-None-Match), so two writers could overwrite each other")

// probe writes one name three times, and expects the server to refuse the second and the third.
func (s *S3) probe(ctx context.Context) error {
	// Some servers would create a mistyped bucket at the first write.
	if err := s.list(ctx, probePrefix, "", func(Info) bool { return false }); err != nil {
		return fmt.Errorf("cannot write to %s: %w", s, err)
	}
	first := s.newWriter(ctx, probePrefix+rand.Text())
	first.buf = []byte("probe")
	err := first.putWhole()
	if err == nil {
		err = s.probeTaken(first)
		cleanup, cancel := cleanupContext(ctx)
		defer cancel()
		err = errors.Join(err, s.delete(cleanup, first.name))
	}
	if errorCode(err) == minio.NotImplemented {
		err = fmt.Errorf("%w: %w", ErrUnsafeServer, err)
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
	for _, write := range []func(*s3Writer) error{(*s3Writer).putWhole, (*s3Writer).completeParts} {
		w := s.newWriter(first.ctx, first.name)
		w.buf = []byte("second writer")
		err := write(w)
		if err == nil {
			err = ErrUnsafeServer
		} else if errors.Is(err, ErrExists) {
			err = nil
		}
		if err := errors.Join(err, w.Abort()); err != nil {
			return err
		}
	}
	return nil
}
