package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/minio/minio-go/v7"
)

// Open implements Store. The reader resumes after a broken connection.
func (s *S3) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	r := &s3Reader{ctx: ctx, store: s, key: s.prefix + name}
	err := s.retry(ctx, func() error {
		body, info, _, err := s.client().GetObject(ctx, s.bucket, r.key, minio.GetObjectOptions{})
		r.body, r.etag, r.size = body, info.ETag, info.Size
		return err
	})
	if errorCode(err) == minio.NoSuchKey {
		err = missingError{}
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

type missingError struct{}

func (missingError) Error() string { return "the object does not exist" }
func (missingError) Unwrap() error { return fs.ErrNotExist }

type s3Reader struct {
	ctx          context.Context
	store        *S3
	key, etag    string
	offset, size int64         // size is -1 if unknown
	body         io.ReadCloser // nil after a failure
	err          error         // ends the reading
}

func (r *s3Reader) Read(p []byte) (n int, err error) {
	if r.err == nil && r.offset == r.size {
		r.err = io.EOF
	}
	if r.err != nil {
		return 0, r.err
	}
	r.err = r.store.retry(r.ctx, func() error {
		if r.body == nil {
			if err := r.resume(); err != nil {
				return err
			}
		}
		n, err = r.body.Read(p)
		r.offset += int64(n)
		if errors.Is(err, io.EOF) && r.size < 0 {
			r.size = r.offset
		}
		if err != nil {
			err = errors.Join(fmt.Errorf("the download broke off at byte %d: %w", r.offset, err), r.disconnect())
		}
		if n > 0 || r.offset == r.size {
			return nil // after progress, the next Read resumes with a new timeout
		}
		return err
	})
	return n, r.err
}

func (r *s3Reader) resume() error {
	var o minio.GetObjectOptions
	if r.offset > 0 {
		o.Set("Range", fmt.Sprintf("bytes=%d-", r.offset))
	}
	body, info, header, err := r.store.client().GetObject(r.ctx, r.store.bucket, r.key, o)
	if err != nil {
		return err
	}
	r.body = body
	if info.ETag != r.etag {
		return permanent{errors.New("the object was replaced while it was being read")}
	}
	if r.offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", r.offset)) {
		return permanent{errors.New("the download broke off, and the server cannot resume it")}
	}
	return nil
}

func (r *s3Reader) disconnect() (err error) {
	if r.body != nil {
		err, r.body = r.body.Close(), nil
	}
	return err
}

func (r *s3Reader) Close() error {
	r.err = fs.ErrClosed
	return r.disconnect()
}
