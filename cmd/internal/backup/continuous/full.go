package continuous

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/snapfile"
	"braid/internal/background"
	"braid/mvcc"
)

// silenceMax is long enough for a working node to report its own timeout first.
const silenceMax = 3 * backup.PageTimeout

// takeFull writes a full backup for a log that ends at a position and a revision.
func (s *service) takeFull(ctx context.Context, position repository.Position, end mvcc.Revision) fullResult {
	s.Logger.Info("starting full backup")
	id, store := s.writer.BeginFull()
	began, sometimes := time.Now(), rate.Sometimes{Interval: 30 * time.Second}
	var heldBack background.Cause
	o := backup.Options{Keys: s.Keys, RangeBytes: s.RangeBytes, Progress: func(done, total int64) {
		if time.Since(began) > sometimes.Interval {
			sometimes.Do(func() {
				s.Logger.Info("full backup in progress", zap.Int64("keys", done), zap.Int64("estimated-keys", total), zap.String("held-back-by", string(heldBack)))
			})
		}
	}}
	o.HeldBack = func(cause background.Cause) { heldBack = cause }
	m, err := s.saveFull(ctx, store, o)
	if err == nil && mvcc.Revision(m.Revision) < end {
		err = fmt.Errorf("the source went back from revision %d to %d", end, m.Revision)
	}
	if err != nil {
		if ctx.Err() == nil {
			s.warner("full")("full backup failed; it will be repeated", err)
		}
		return fullResult{repository.Full{ID: id}, err}
	}
	return fullResult{Full: repository.DescribeFull(id, m, position)}
}

// saveFull uses Braid's export, or else etcd's snapshot.
func (s *service) saveFull(ctx context.Context, store objstore.Store, o backup.Options) (m *backup.Manifest, err error) {
	var saveErr error
	exports := false
	err = s.Source.Transfer(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		call, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := backuppb.NewBackupClient(conn).Export(call, &backuppb.ExportRequest{})
		if err != nil {
			return err
		}
		recv := func() (*backuppb.ExportResponse, error) {
			watchdog := time.AfterFunc(silenceMax, cancel)
			resp, err := stream.Recv()
			if !watchdog.Stop() {
				err = fmt.Errorf("no data for %v", silenceMax)
			}
			return resp, err
		}
		first, err := recv()
		if status.Code(err) == codes.Unimplemented {
			return nil
		} else if err != nil {
			return err
		}
		// A failure from here on may be the store's, so the schedule decides on the next attempt.
		exports = true
		m, saveErr = backup.SaveIn(ctx, store, func() (resp *backuppb.ExportResponse, err error) {
			if resp, first = first, nil; resp == nil {
				resp, err = recv()
			}
			return resp, err
		}, o)
		return nil
	})
	if err != nil || exports {
		return m, errors.Join(err, saveErr)
	}
	err = s.withScratch(func(scratch changes.Scratch) error {
		return s.Source.Snapshot(ctx, scratch, func(c *snapfile.Content) (err error) {
			m, err = s.saveSnapshot(ctx, c, store, o)
			return err
		})
	})
	return m, err
}

// saveSnapshot saves the newest revision of a snapshot.
func (s *service) saveSnapshot(ctx context.Context, c *snapfile.Content, store objstore.Store, o backup.Options) (_ *backup.Manifest, err error) {
	settings, err := c.Settings()
	if err != nil {
		return nil, err
	}
	w, err := backup.CreateIn(ctx, store, o)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	begin := func(rev mvcc.Revision) error {
		return w.Begin(backup.NewHeader(s.Source.Cluster(), rev, settings, nil))
	}
	if err := c.Export(ctx, s.WorkDir, begin, w); err != nil {
		return nil, err
	}
	return w.Commit()
}
