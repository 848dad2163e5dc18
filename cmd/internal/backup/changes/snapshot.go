package changes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/snapfile"
	"braid/gateway/auth"
	"braid/internal/extsort"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Scratch is where a snapshot is kept while it is read.
type Scratch struct {
	// Dir is created when needed. A killed process may leave a file in it.
	Dir string
	// Free returns the bytes that may still be written to Dir. Nil means no limit.
	Free func() (uint64, error)
	// Progress, if set, receives the bytes that have been downloaded.
	Progress func(done, total int64)
}

// Snapshot downloads a snapshot that has everything acknowledged before the call, verifies it, and passes it to read.
func (s *Source) Snapshot(ctx context.Context, o Scratch, read func(*snapfile.Content) error) (err error) {
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return err
	}
	f, path, err := createScratch(o.Dir)
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, f.Close())
		if path == f.Name() {
			err = errors.Join(err, os.Remove(path))
		}
	}()
	err = s.Transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error { return download(ctx, conn, f, o) })
	if err != nil {
		return fmt.Errorf("failed to download a snapshot: %w", err)
	}
	if _, err := snapfile.Checksum(path, false); err != nil {
		return err
	}
	db, err := snapfile.Open(path)
	if err != nil {
		return err
	}
	defer db.Close()
	return snapfile.Read(db, read)
}

// createScratch returns a file, and a path that opens it. Where the system allows that, the file has no name, so that
// a killed process leaves no unencrypted data behind.
func createScratch(dir string) (f *os.File, path string, err error) {
	f, err = extsort.TempFile(dir)
	if err != nil {
		return nil, "", err
	}
	path = fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	again, err := os.Open(path)
	if err == nil {
		_ = again.Close() // nothing was written
		return f, path, nil
	}
	_ = f.Close() // nothing was written
	f, err = os.CreateTemp(dir, "source-*.db")
	if err != nil {
		return nil, "", err
	}
	return f, f.Name(), nil
}

// Revisions yields a snapshot's revisions that have versions, from one on. Those up to its compaction revision are not whole.
func Revisions(c *snapfile.Content, from mvcc.Revision) iter.Seq2[Revision, error] {
	return func(yield func(Revision, error) bool) {
		var r Revision
		for v, err := range c.Versions(from) {
			if err != nil {
				yield(Revision{}, err)
				return
			}
			if v.Mod != r.Number {
				if r.Normalize(); len(r.Versions) > 0 && !yield(r, nil) {
					return
				}
				r = Revision{Number: v.Mod}
			}
			r.Versions = append(r.Versions, v)
		}
		if r.Normalize(); len(r.Versions) > 0 {
			yield(r, nil)
		}
	}
}

// history yields what a watch from a revision would deliver, as far as a snapshot has it. That revision comes first
// even if it has no versions.
func history(c *snapfile.Content, from mvcc.Revision) iter.Seq2[Revision, error] {
	return func(yield func(Revision, error) bool) {
		if c.Floor > from {
			yield(Revision{}, compactedAt(c.Floor))
			return
		}
		first := true
		for r, err := range Revisions(c, from) {
			if first && err == nil && r.Number > from && !yield(Revision{Number: from}, nil) || !yield(r, err) {
				return
			}
			first = false
		}
		if first && from <= c.Revision {
			yield(Revision{Number: from}, nil)
		}
	}
}

// DownloadPause is the wait before a snapshot after some that failed, so that the source is not kept busy with them.
func DownloadPause(failures int) time.Duration {
	return min(time.Second<<min(failures, 6)-time.Second, time.Minute)
}

// downloadStall is how long a download that has begun may pause. Before that, Braid sorts its keys.
const downloadStall = time.Minute

func download(ctx context.Context, conn *grpc.ClientConn, f *os.File, o Scratch) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return err
	}
	var watchdog *time.Timer
	for done := int64(0); ; {
		resp, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			return err
		}
		if watchdog == nil {
			if err := checkRoom(o, resp.RemainingBytes); err != nil {
				return err
			}
			watchdog = time.AfterFunc(downloadStall, func() { cancel(fmt.Errorf("no data for %v", downloadStall)) })
			defer watchdog.Stop()
		}
		watchdog.Reset(downloadStall)
		if _, err := f.WriteAt(resp.Blob, done); err != nil {
			return err
		}
		if done += int64(len(resp.Blob)); o.Progress != nil {
			o.Progress(done, done+int64(resp.RemainingBytes))
		}
	}
}

func checkRoom(o Scratch, bytes uint64) error {
	if o.Free == nil {
		return nil
	}
	free, err := o.Free()
	if err == nil && free < bytes {
		err = fmt.Errorf("the snapshot has %d bytes, and %s has room for %d", bytes, o.Dir, free)
	}
	return err
}

// AuthState returns what changes whenever the source's users or roles do.
func (s *Source) AuthState(ctx context.Context) (state auth.State, err error) {
	err = s.eachSupported(ctx, func(m *member) error {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		resp, err := pb.NewAuthClient(m.conn).AuthStatus(ctx, &pb.AuthStatusRequest{})
		state = auth.State{Enabled: resp.GetEnabled(), Revision: max(resp.GetAuthRevision(), 1)}
		return err
	})
	return state, err
}

// Users returns the records of etcd's auth buckets, by name. Password hashes are in no response, so from etcd this
// downloads a whole snapshot.
func (s *Source) Users(ctx context.Context, o Scratch) (users []pdpb.Setting, err error) {
	exported := false
	err = s.Transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		stream, err := backuppb.NewBackupClient(conn).Export(ctx, &backuppb.ExportRequest{})
		if err != nil {
			return err
		}
		resp, err := stream.Recv()
		if status.Code(err) == codes.Unimplemented {
			return nil
		}
		for _, x := range resp.GetHeader().GetAuth() {
			users = append(users, pdpb.Setting{Name: string(x.Name), Value: append([]byte{}, x.Value...)})
		}
		exported = err == nil
		return err
	})
	if err == nil && !exported {
		err = s.Snapshot(ctx, o, func(c *snapfile.Content) (err error) {
			users, err = c.Settings()
			return err
		})
	}
	return auth.Records(users), err
}
