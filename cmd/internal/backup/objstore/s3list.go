package objstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/minio/minio-go/v7"
)

const pageSize = 1000

// List implements Store.
func (s *S3) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		// Consoles create objects that end with a slash to show folders.
		err := s.list(ctx, prefix, after, func(o Info) bool {
			return isProbe(o.Name) || strings.HasSuffix("/"+o.Name, "/") || yield(o, nil)
		})
		if err != nil {
			yield(Info{}, err)
		}
	}
}

func isProbe(name string) bool { return strings.HasPrefix(path.Base(name), probePrefix) }

// list visits objects while visit returns true. After a failure it resumes behind the last one.
func (s *S3) list(ctx context.Context, prefix, after string, visit func(Info) bool) error {
	if after > prefix && !strings.HasPrefix(after, prefix) {
		return ctx.Err() // no name can match
	}
	for done := false; !done; {
		err := s.retry(ctx, func() error {
			start, previous := after, ""
			for o := range s.client().ListObjectsIter(ctx, s.bucket, s.listOptions(prefix, after)) {
				name, inside := strings.CutPrefix(o.Key, s.prefix)
				switch {
				case o.Err != nil && after != start:
					return nil // after progress, resume with a new timeout
				case o.Err != nil:
					return o.Err
				case !inside || o.Key <= previous:
					return permanent{fmt.Errorf("the server listed %q after %q, which is not S3's order", o.Key, previous)}
				}
				if previous = o.Key; name <= after || name < prefix {
					continue
				}
				after = name
				if done = !strings.HasPrefix(name, prefix) || !visit(Info{name, o.Size, o.LastModified}); done {
					return nil
				}
			}
			// The client ends a cancelled listing as if it were complete.
			done = true
			return ctx.Err()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// listOptions asks for slightly more than is wanted. SeaweedFS silently omits objects if the prefix ends inside an
// element, or if the start is the name of a directory.
func (s *S3) listOptions(prefix, after string) minio.ListObjectsOptions {
	dir, _ := path.Split(prefix)
	o := minio.ListObjectsOptions{Prefix: s.prefix + dir, Recursive: true, MaxKeys: pageSize, FetchOwner: new(false)}
	if start := max(prefix, after); start != dir {
		if last, size := utf8.DecodeLastRuneInString(start); last != '/' {
			if start = start[:len(start)-size]; last > '!' {
				start += "!"
			}
		}
		o.StartAfter = s.prefix + start
	}
	return o
}

// Sweep implements Store.
func (s *S3) Sweep(ctx context.Context, prefix string, before time.Time) error {
	listed, err := s.sweepUploads(ctx, s.prefix+prefix, prefix, before)
	if err == nil && !listed && s.prefix+prefix != "" {
		// MinIO lists the uploads of one exact name, or those of the whole bucket. A policy may forbid the latter.
		if listed, err = s.sweepUploads(ctx, "", prefix, before); !listed && errorCode(err) == minio.AccessDenied {
			err = nil
		}
	}
	if err == nil {
		err = s.sweepProbes(ctx, before)
	}
	if err != nil {
		return fmt.Errorf("failed to discard unfinished uploads in %s: %w", Path(s, prefix), err)
	}
	return nil
}

func (s *S3) sweepProbes(ctx context.Context, before time.Time) error {
	var deleteErr error
	err := s.list(ctx, probePrefix, "", func(o Info) bool {
		if o.Modified.Before(before.Add(-probeAge)) {
			deleteErr = s.delete(ctx, o.Name)
		}
		return deleteErr == nil
	})
	return errors.Join(err, deleteErr)
}

// sweepUploads discards the old uploads under prefix among those that the server lists for a query. It reports whether
// any was under prefix.
func (s *S3) sweepUploads(ctx context.Context, query, prefix string, before time.Time) (listed bool, _ error) {
	for key, id := "", ""; ; {
		var page minio.ListMultipartUploadsResult
		err := s.retry(ctx, func() (err error) {
			page, err = s.client().ListMultipartUploads(ctx, s.bucket, query, key, id, "", pageSize)
			return err
		})
		if err != nil {
			return listed, err
		}
		for _, u := range page.Uploads {
			if strings.HasPrefix(u.Key, s.prefix+prefix) {
				listed = true
				if err := s.sweepUpload(ctx, u, before); err != nil {
					return listed, err
				}
			}
		}
		if !page.IsTruncated {
			return listed, nil
		}
		if page.NextKeyMarker == key && page.NextUploadIDMarker == id {
			return listed, errors.New("the server's list of uploads does not advance")
		}
		key, id = page.NextKeyMarker, page.NextUploadIDMarker
	}
}

// sweepUpload keeps an upload of unknown age. It has no parts, and so takes no space.
func (s *S3) sweepUpload(ctx context.Context, u minio.ObjectMultipartInfo, before time.Time) error {
	if isProbe(u.Key) {
		before = before.Add(-probeAge)
	}
	began := u.Initiated
	if began.IsZero() { // SeaweedFS omits it
		err := s.retry(ctx, func() error {
			list, err := s.client().ListObjectParts(ctx, s.bucket, u.Key, u.UploadID, 0, pageSize)
			if len(list.ObjectParts) > 0 {
				began = list.ObjectParts[0].LastModified
			}
			return err
		})
		if err != nil && errorCode(err) != minio.NoSuchUpload {
			return err
		}
	}
	if began.IsZero() || !began.Before(before) {
		return nil
	}
	return s.abortUpload(ctx, u.Key, u.UploadID)
}
