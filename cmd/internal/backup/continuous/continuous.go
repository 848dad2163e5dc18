// Package continuous keeps a repository up to date with a running cluster; see docs/design/repository.md.
//
// The recorder turns the source's changes into updates, and never waits for the store. The uploader commits them from
// a spool. Full backups, polls of leases and users, and the deletion of old objects run beside both.
package continuous

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/spool"
	"braid/cmd/internal/base/task"
	"braid/internal/extsort"
)

const (
	// stopGrace is how long a cancelled backup may take to store what it has read.
	stopGrace  = 10 * time.Second
	retryAfter = time.Second
	sweepEvery = time.Hour
	// uploadBytes is about the most that one commit takes from the spool.
	uploadBytes = 8 << 20
)

// Options configure a backup.
type Options struct {
	Source *changes.Source
	Store  objstore.Store
	Keys   objstore.Keys
	// Interval is the time between checkpoints, and FullInterval between full backups.
	Interval, FullInterval time.Duration
	// Retention is how far back the repository can restore. Zero keeps everything.
	Retention  time.Duration
	RangeBytes int64
	// NewTimeline lets a start accept a source that does not continue the repository.
	NewTimeline bool
	// NewRepository lets a start accept a store that lacks the last run's repository. RequireRepository refuses an
	// empty store even if no run is known.
	NewRepository, RequireRepository bool
	// Location names the store the same way in every run.
	Location string
	// WorkDir takes the spool, and the snapshots and backlog of an etcd. StateDir takes what a run leaves to the next.
	WorkDir, StateDir string

	Metrics prometheus.Registerer
	Logger  *zap.Logger
}

// service is what the goroutines of a backup share.
type service struct {
	Options
	writer  *repository.Writer
	spool   updateSpool
	metrics *metrics
	sweep   chan struct{}
	lastRun lastRun
	unsaved sync.Once
	synced  bool // lastRun, in this run
	saved   savedSpool
	secret  string // see runRecord
	// uploading is what the uploader has taken from the spool and not committed, and the end that this continues.
	uploading struct {
		sync.Mutex
		updates []repository.Update
		after   logEnd
	}
	// damaged asks for a full backup, because the existing ones may not reach the newest revision.
	damaged atomic.Bool
	// denied says that the source has denied some request, and the log does not say so yet (J12).
	denied atomic.Bool
}

// Run backs up until ctx ends, which is no error. It outlasts failures of the source and the store, except at its start.
func Run(ctx context.Context, o Options) (err error) {
	probe, err := extsort.TempFile(o.WorkDir)
	if err != nil {
		return fmt.Errorf("cannot write to the work directory: %w", err)
	}
	_ = probe.Close() // nothing was written
	if err := removeAbandoned(o.WorkDir); err != nil {
		o.Logger.Warn("failed to remove the snapshots of earlier runs", zap.Error(err))
	}
	s := &service{Options: o, sweep: make(chan struct{}, 1), lastRun: lastRun(statePath(o, "repository")), saved: savedSpool(statePath(o, "spool"))}
	s.spool = newSpool(spool.Options{MemoryBytes: 16 << 20, Dir: o.WorkDir, Free: s.freeBeyond(0)})
	defer func() { err = errors.Join(err, s.spool.Close()) }()
	s.metrics = newMetrics(s.spool)
	start, err := s.claim(ctx)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	if err := s.metrics.register(o.Metrics, s.writer.Catalog); err != nil {
		return err
	}

	tasks := task.NewGroup()
	defer tasks.Close()
	recording, stop := context.WithCancel(ctx)
	defer stop()
	uploaded := make(chan error, 1)
	tasks.Go(s.runSweeps)
	uploading, stopUpload := context.WithCancel(context.WithoutCancel(ctx))
	defer stopUpload()
	s.markStored()
	tasks.Go(func(context.Context) {
		uploaded <- s.upload(uploading)
		stop()
	})
	if err = s.record(recording, start); errors.Is(err, context.Canceled) && recording.Err() != nil {
		err = nil
	} else {
		s.Logger.Error("stopping after the spool is stored", zap.Error(err))
	}
	s.spool.End(errRecorded)
	var uploadErr error
	select {
	case uploadErr = <-uploaded:
	case <-ctx.Done():
		select {
		case uploadErr = <-uploaded:
		case <-time.After(stopGrace):
			uploadErr = errors.New("stopped before the newest changes were stored")
		}
	}
	stopUpload()
	if uploadErr != nil && !errors.Is(uploadErr, repository.ErrSuperseded) { // a successor has continued the log
		uploadErr = errors.Join(uploadErr, s.saveSpool())
	}
	return errors.Join(err, uploadErr)
}

// claim takes the repository over, unless the source does not fit it: a mistake must not stop a running backup.
func (s *service) claim(ctx context.Context) (start, error) {
	known, err := s.lastRun.load()
	if err != nil {
		s.Logger.Warn("failed to read which repository the last run used", zap.Error(err))
	}
	s.secret = cmp.Or(known.Secret, rand.Text())
	accept := func(found repository.Identity) error {
		if err := found.Follows(known.Identity); err != nil && (s.RequireRepository && found.Sequence == 0 || known.Sequence > 0 && !s.NewRepository) {
			return fmt.Errorf("%s: %w", s.Store, err)
		}
		return nil
	}
	c, err := repository.Load(ctx, s.Store)
	if errors.Is(err, repository.ErrEmpty) {
		c, err = &repository.Catalog{}, nil
	}
	if err == nil {
		err = accept(c.Identity)
	}
	// Saved changes show that no other backup has run since, and matter most if the source is lost.
	if err == nil && !s.saved.continues(c) {
		_, err = s.plan(ctx, c.Last())
	}
	if err != nil {
		return start{}, err
	}
	if skipped := s.Source.Skipped(); len(skipped) > 0 {
		s.Logger.Warn("skipping endpoints that belong to another cluster than the source", zap.Strings("endpoints", skipped))
	}
	retrying, report := s.warner("store"), s.warner("store")
	s.writer, err = repository.Claim(ctx, s.Store, repository.WriterOptions{
		Keys:      s.Keys,
		Accept:    accept,
		Conceal:   s.conceal,
		Retention: repository.Retention{Period: s.Retention, FullsMin: int(s.Retention / s.FullInterval)},
		Retry: func(ctx context.Context, err error) error {
			retrying("failed to update the repository; spooling changes and retrying", err)
			return task.Sleep(ctx, retryAfter)
		},
		Report: func(err error) {
			if errors.Is(err, repository.ErrDamaged) {
				s.reportDamage(err)
			} else {
				report("failed to delete unused objects", err)
			}
		},
	})
	if err != nil {
		return start{}, err
	}
	switch location := zap.String("destination", s.Location); {
	case s.writer.Catalog().Sequence == 1 && s.NewRepository:
		s.Logger.Info("started a new repository", location)
	case s.writer.Catalog().Sequence == 1:
		s.Logger.Warn("the destination was empty; assuming that it is new, and not a volume that is not mounted", location)
	case known.Repository != "" && c.Repository == "":
		s.Logger.Warn("the repository was last written by an older release; assuming that it is the last run's", location)
	}
	s.remember()
	err = s.storeSaved(ctx)
	if err != nil {
		return start{}, err
	}
	last := s.writer.Catalog().Last()
	at, err := s.plan(ctx, last)
	if at.continues && last.Tip.Cursor.Concealed() && !last.Tip.Cursor.ConcealedWith(s.secret) {
		// If the source was restored to a history that differs only in keys or values, later points are still right.
		s.Logger.Info("cannot compare the last revision's keys and values without the last run's record; taking a new full backup")
		s.damaged.Store(true)
	}
	return at, err
}

// remember records the newest checkpoint for the next run.
func (s *service) remember() {
	err := s.lastRun.save(runRecord{s.writer.Catalog().Identity, s.secret}, !s.synced)
	s.synced = s.synced || err == nil
	if err != nil {
		s.unsaved.Do(func() {
			s.Logger.Warn("failed to record the repository; the next run may not notice if it is missing or replaced", zap.Error(err))
		})
	}
}

// warner returns a function that counts every failure, and logs some.
func (s *service) warner(operation string) func(string, error) {
	sometimes := &rate.Sometimes{Interval: 30 * time.Second}
	failures := s.metrics.failures.WithLabelValues(operation)
	return func(message string, err error) {
		failures.Inc()
		if changes.Denied(err) {
			s.denied.Store(true)
			err = fmt.Errorf("%w (restart the backup with a --user or --cert that has the role braid-backup or the root role on the source)", err)
		}
		sometimes.Do(func() { s.Logger.Warn(message, zap.Error(err)) })
	}
}

func (s *service) reportDamage(err error) {
	s.metrics.loss.SetToCurrentTime()
	s.damaged.Store(true)
	s.Logger.Error("some restore points are lost; taking a new full backup", zap.Error(err))
}

// upload commits the spool until it has ended.
func (s *service) upload(ctx context.Context) error {
	for {
		updates, err := s.takeUpload(ctx)
		if errors.Is(err, errRecorded) {
			return nil
		} else if err != nil {
			return err
		}
		if err := s.writer.Append(ctx, updates); err != nil {
			return err
		}
		s.markStored()
		s.remember()
		for _, u := range updates {
			if f := u.Full; f != nil {
				s.Logger.Info("stored full backup", zap.Int64("revision", int64(f.Revision)), zap.Int64("keys", f.Keys), zap.Int64("bytes", f.Bytes))
			}
		}
		expired, err := s.writer.Tidy(ctx, time.Now())
		if err != nil {
			return err
		}
		if s.remember(); expired {
			task.Wake(s.sweep)
		}
	}
}

// takeUpload takes nothing once ctx has ended, because the rest belongs to saveSpool.
func (s *service) takeUpload(ctx context.Context) (_ []repository.Update, err error) {
	s.uploading.Lock()
	defer s.uploading.Unlock()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	s.uploading.updates, err = s.spool.Take(ctx, uploadBytes)
	return s.uploading.updates, err
}

// markStored notes that the repository has all that was taken from the spool.
func (s *service) markStored() {
	s.uploading.Lock()
	defer s.uploading.Unlock()
	s.uploading.updates, s.uploading.after = nil, endOf(s.writer.Catalog())
}

// runSweeps deletes what the retention, failed full backups and earlier runs have left.
func (s *service) runSweeps(ctx context.Context) {
	warn := s.warner("store")
	// Damage stays until the retention removes it, and one new full backup is enough.
	reported := map[string]bool{}
	for {
		switch err := s.writer.Sweep(ctx, time.Now()); {
		case err == nil || ctx.Err() != nil:
		case !errors.Is(err, repository.ErrDamaged):
			warn("failed to delete unused objects", err)
		case !reported[err.Error()]:
			reported[err.Error()] = true
			s.reportDamage(err)
		}
		select {
		case <-s.sweep:
		case <-time.After(sweepEvery):
		case <-ctx.Done():
			return
		}
	}
}
