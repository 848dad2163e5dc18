package objstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"

	"github.com/minio/minio-go/v7"
)

const (
	// partBytes is a writer's buffer. S3's limit on parts bounds an object to 78 GiB.
	partBytes = 8 << 20
	partsMax  = 10_000
	// writerHeader has a random token by which a writer recognises its object.
	writerHeader = "X-Amz-Meta-Braid-Writer"
)

// Create implements Store. The first call checks that the server honours conditional writes.
func (s *S3) Create(ctx context.Context, name string) (Writer, error) {
	if err := errors.Join(ctx.Err(), CheckName(name)); err != nil {
		return nil, err
	}
	if !s.verified.Load() {
		if err := s.probe(ctx); err != nil {
			return nil, err
		}
		s.verified.Store(true)
	}
	return s.newWriter(ctx, name), nil
}

func (s *S3) newWriter(ctx context.Context, name string) *s3Writer {
	return &s3Writer{ctx: ctx, store: s, name: name, key: s.prefix + name, token: rand.Text()}
}

// s3Writer sends one request for a small object, and a multipart upload for a large one. minio's own PutObject would
// buffer over 500 MiB for an unknown size.
type s3Writer struct {
	ctx              context.Context
	store            *S3
	name, key, token string
	buf              []byte
	uploadID         string // of the unfinished multipart upload
	parts            []minio.CompletePart
	err              error // the first failure, or fs.ErrClosed
}

func (w *s3Writer) fail(err error) {
	if err != nil {
		w.err = fmt.Errorf("failed to write %s: %w", Path(w.store, w.name), err)
	}
}

func (w *s3Writer) Write(p []byte) (n int, err error) {
	for w.err == nil && n < len(p) {
		if len(w.buf) == partBytes {
			w.fail(w.sendPart())
			// A new buffer, because the transport may still be reading the old one for a failed attempt.
			w.buf = make([]byte, 0, partBytes)
			continue
		}
		chunk := p[n:min(len(p), n+partBytes-len(w.buf))]
		w.buf, n = append(w.buf, chunk...), n+len(chunk)
	}
	return n, w.err
}

func (w *s3Writer) options() minio.PutObjectOptions {
	// This disables chunked signatures, which not all servers have. The request still signs the content's hash.
	return minio.PutObjectOptions{UserMetadata: map[string]string{writerHeader: w.token}, DisableContentSha256: true,
		ServerSideEncryption: w.store.sse}
}

func (w *s3Writer) checksums() (md5Base64, sha256Hex string) {
	m, s := md5.Sum(w.buf), sha256.Sum256(w.buf)
	return base64.StdEncoding.EncodeToString(m[:]), hex.EncodeToString(s[:])
}

func (w *s3Writer) sendPart() error {
	s := w.store
	if len(w.parts) == partsMax {
		return fmt.Errorf("an object holds at most %d GiB", partsMax*partBytes>>30)
	}
	if w.uploadID == "" {
		err := s.retry(w.ctx, func() (err error) {
			w.uploadID, err = s.client().NewMultipartUpload(w.ctx, s.bucket, w.key, w.options())
			return err
		})
		if err != nil {
			return err
		}
	}
	o := minio.PutObjectPartOptions{DisableContentSha256: true}
	o.Md5Base64, o.Sha256Hex = w.checksums()
	return s.retry(w.ctx, func() error {
		part, err := s.client().PutObjectPart(w.ctx, s.bucket, w.key, w.uploadID, len(w.parts)+1, bytes.NewReader(w.buf), int64(len(w.buf)), o)
		if err == nil {
			w.parts = append(w.parts, minio.CompletePart{PartNumber: part.PartNumber, ETag: part.ETag})
		}
		return err
	})
}

func (w *s3Writer) Commit() error {
	if w.err == nil {
		if w.uploadID == "" {
			w.fail(w.putWhole())
		} else {
			w.fail(w.completeParts())
		}
	}
	err := w.err
	return errors.Join(err, w.Abort())
}

func (w *s3Writer) putWhole() error {
	s, o := w.store, w.options()
	o.SetMatchETagExcept("*")
	md5Base64, sha256Hex := w.checksums()
	return w.publish(func() error {
		_, err := s.client().PutObject(w.ctx, s.bucket, w.key, bytes.NewReader(w.buf), int64(len(w.buf)), md5Base64, sha256Hex, o)
		return err
	})
}

func (w *s3Writer) completeParts() error {
	if err := w.sendPart(); err != nil {
		return err
	}
	// Some servers ignore or refuse the condition here. Callers reserve the names of large objects with a small one.
	err := w.store.retry(w.ctx, func() error {
		if _, err := w.ownsObject(); minio.ToErrorResponse(err).Code != minio.NoSuchKey {
			return cmp.Or(err, error(permanent{ErrExists}))
		}
		return nil
	})
	if err != nil {
		return err
	}
	var o minio.PutObjectOptions
	o.SetMatchETagExcept("*")
	complete := func() error {
		_, err := w.store.client().CompleteMultipartUpload(w.ctx, w.store.bucket, w.key, w.uploadID, w.parts, o)
		return err
	}
	if err = w.publish(complete); errorCode(err) == minio.NotImplemented {
		o = minio.PutObjectOptions{}
		err = w.publish(complete)
	}
	if err == nil {
		w.uploadID = ""
	}
	return err
}

// publish repeats the conditional request that makes the object visible. A refusal may be due to an earlier attempt
// whose response was lost, so the object's token decides.
func (w *s3Writer) publish(request func() error) error {
	return w.store.retry(w.ctx, func() error {
		err := request()
		code := minio.ToErrorResponse(err).Code
		lost := code == "ConditionalRequestConflict" && w.uploadID != "" // Amazon S3 never completes that upload
		if !lost && code != minio.PreconditionFailed && code != minio.NoSuchUpload && code != minio.InvalidPart {
			return err
		}
		switch own, statErr := w.ownsObject(); {
		case own:
			return nil
		case statErr == nil:
			return permanent{ErrExists}
		case minio.ToErrorResponse(statErr).Code != minio.NoSuchKey:
			return statErr
		case lost:
			return permanent{ErrUploadLost}
		case code == minio.PreconditionFailed:
			// Someone has deleted it since. If it was ours, another attempt would bring it back.
			return permanent{errors.New("the name was taken, by an object that has been deleted since")}
		}
		return err
	})
}

func (w *s3Writer) ownsObject() (bool, error) {
	info, err := w.store.client().StatObject(w.ctx, w.store.bucket, w.key, minio.StatObjectOptions{})
	if minio.ToErrorResponse(err).StatusCode == http.StatusNotFound { // only a response with a body shows that S3 sent it
		var body io.ReadCloser
		body, info, _, err = w.store.client().GetObject(w.ctx, w.store.bucket, w.key, minio.GetObjectOptions{})
		if err == nil {
			err = body.Close()
		}
	}
	return err == nil && info.Metadata.Get(writerHeader) == w.token, err
}

func (w *s3Writer) Abort() error {
	id := w.uploadID
	w.buf, w.uploadID, w.err = nil, "", fs.ErrClosed
	if id == "" {
		return nil
	}
	ctx, cancel := cleanupContext(w.ctx)
	defer cancel()
	if err := w.store.abortUpload(ctx, w.key, id); err != nil {
		return fmt.Errorf("failed to discard the upload of %s: %w", Path(w.store, w.name), err)
	}
	return nil
}

func (s *S3) abortUpload(ctx context.Context, key, id string) error {
	err := s.retry(ctx, func() error { return s.client().AbortMultipartUpload(ctx, s.bucket, key, id) })
	if errorCode(err) == minio.NoSuchUpload {
		return nil
	}
	return err
}
