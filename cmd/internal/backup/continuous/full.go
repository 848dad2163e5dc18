package continuous

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/extsort"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/snapfile"
	"braid/mvcc"
)

// silenceMax is long enough for a working node to report its own timeout first.
const silenceMax = 3 * backup.PageTimeout

// takeFull writes a full backup for a log that ends at a position and a revision.
func (s *service) takeFull(ctx context.Context, position repository.Position, end mvcc.Revision) fullResult {
	s.Logger.Info("starting full backup")
	id, store := s.writer.BeginFull()
	began, sometimes := time.Now(), rate.Sometimes{Interval: 30 * time.Second}
	o := backup.Options{Keys: s.Keys, RangeBytes: s.RangeBytes, Progress: func(done, total int64) {
		if time.Since(began) > sometimes.Interval {
			sometimes.Do(func() {
				s.Logger.Info("full backup in progress", zap.Int64("keys", done), zap.Int64("estimated-keys", total))
			})
		}
	}}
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

// saveSnapshot sorts a snapshot's versions by key, and saves the newest of each.
func (s *service) saveSnapshot(ctx context.Context, c *snapfile.Content, store objstore.Store, o backup.Options) (_ *backup.Manifest, err error) {
	newest := extsort.Sorter{Dir: s.WorkDir, LastOnly: true}
	defer func() { err = errors.Join(err, newest.Close()) }()
	for v, err := range c.Versions(0) {
		if err == nil {
			err = newest.AddVersion(ctx, &v)
		}
		if err != nil {
			return nil, err
		}
	}
	settings, err := c.Settings()
	if err != nil {
		return nil, err
	}
	head := &backuppb.ExportResponse{Header: backup.NewHeader(s.Source.Cluster(), c.Revision, settings, nil)}
	leases := map[int64]bool{0: true}
	if err := c.Leases(func(l *leasepb.Lease) error {
		head.Leases, leases[l.ID] = append(head.Leases, &backuppb.Lease{Id: l.ID, Ttl: l.TTL, Remaining: l.RemainingTTL}), true
		return nil
	}); err != nil {
		return nil, err
	}
	w, err := backup.CreateIn(ctx, store, o)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	if err := w.Add(head); err != nil {
		return nil, err
	}
	for v, err := range newest.Versions(ctx) {
		if err != nil {
			return nil, err
		}
		if v.Tombstone() {
			continue
		}
		resp := &backuppb.ExportResponse{Keys: []*backuppb.Key{{
			Key: bytes.Clone(v.Key), Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease,
		}}}
		if !leases[v.Lease] { // etcd keeps a key whose lease record is lost; a TTL of 0 means unknown
			resp.Leases, leases[v.Lease] = []*backuppb.Lease{{Id: v.Lease}}, true
		}
		if err := w.Add(resp); err != nil {
			return nil, err
		}
	}
	return w.Commit()
}
