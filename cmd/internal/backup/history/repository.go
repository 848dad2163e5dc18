package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/failure"
	"braid/mvcc"
)

// recordsPerReport keeps the cost of progress reports small.
const recordsPerReport = 4096

// FromRepository lists changes from the logs of a continuous backup. It reads no full backup.
func FromRepository(ctx context.Context, r *repository.Reader, o Options) error {
	logs := r.Logs
	if len(logs) == 0 {
		return failure.NotFound.Errorf("the repository has no changes yet")
	}
	report, finish := o.Progress(o.Log, "reading the repository")
	defer finish()
	s := search{printer: printer{Options: &o, times: true, timelines: logs[0].Timeline != logs[len(logs)-1].Timeline, clearProgress: finish}, report: report}
	var ranges []Range
	for _, l := range logs {
		ranges = append(ranges, Range{Timeline: l.Timeline, ToRevision: l.Tip.Cursor.Revision, FromTime: time.Unix(0, l.Parts[0].Earliest).UTC(), ToTime: l.Through().UTC()})
	}
	s.first, s.last = ranges[0].FromTime, ranges[len(ranges)-1].ToTime
	if o.Since.After(s.first) {
		s.first = o.Since
	}
	if !o.Until.IsZero() && o.Until.Before(s.last) {
		s.last = o.Until
	}
	for _, l := range logs {
		if err := s.list(ctx, r, &l); err != nil {
			return errors.Join(err, s.flush())
		}
	}
	if err := s.finish(ranges); err != nil {
		return err
	}
	if s.late != 0 {
		fmt.Fprintf(o.Log, "warning: the backup was behind or stopped, so some times are too late, first that of revision %d\n", s.late)
	}
	return nil
}

// search is one pass over a repository's logs.
type search struct {
	printer
	report      func(done, total int64)
	first, last time.Time // measure the progress
	records     int64
	late        mvcc.Revision
}

func (s *search) list(ctx context.Context, r *repository.Reader, l *repository.Log) error {
	for rec, err := range r.Within(ctx, l, s.Window) {
		if err != nil {
			return err
		}
		seen := time.Unix(0, rec.Time)
		s.records++
		if s.records%recordsPerReport == 0 {
			if err := cmp.Or(ctx.Err(), s.flush()); err != nil {
				return err
			}
			s.report(max(seen.Sub(s.first).Milliseconds(), 0), max(s.last.Sub(s.first).Milliseconds(), 1))
		}
		if rec.Kind != repository.KindVersion || !s.Keys.Contains(rec.Version.Key) {
			continue
		}
		if s.late == 0 && rec.Late() {
			s.late = rec.Revision
		}
		if err := s.print(&rec.Version, l.Timeline, seen); err != nil {
			return err
		}
	}
	return nil
}
