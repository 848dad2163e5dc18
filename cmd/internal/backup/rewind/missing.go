package rewind

import (
	"context"
	"errors"
	"fmt"

	"github.com/dustin/go-humanize/english"
	"google.golang.org/grpc"

	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/notation"
)

// createMissing carries out a plan of --only-missing, and completes its result.
func (j *job) createMissing(ctx context.Context, p *plan, res *Result) error {
	file, err := openUndoFile(j.UndoFile, undoHeader{Cluster: j.cluster.Cluster(), Set: j.Keys})
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	res.UndoFile = file.Name()
	name := notation.ShellWord(file.Name())
	fmt.Fprintf(j.Out, "to undo this, run: braid restore --undo %s\n", name)
	clear(j.survivors.verdicts) // the question may have waited for long
	err = j.applyInOrder(ctx, p, verbCreate, res.Outcome, file.record)
	fmt.Fprintf(j.Out, "created %s; skipped %d that a client created first, and %d whose lease has ended\n", countKeys(res.Written), res.Changed, res.LeaseEnded)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return fmt.Errorf("%w; to finish, run again with --to-position %d in place of the target, and with --undo-file %s", err, res.Position, name)
	}
	return nil
}

func countKeys(n int64) string { return fmt.Sprint(n, " ", english.PluralWord(int(n), "key", "")) }

// survivors finds the leases that have lasted since the target (J18).
type survivors struct {
	*leases
	repository *repository.Reader
	progress   func() (report func(done, total int64), finish func())
	verdicts   map[int64]bool
	ended      map[int64]bool // according to the repository; nil until that is needed
}

// has reports whether a missing key may get a lease, or none.
func (s *survivors) has(ctx context.Context, conn *grpc.ClientConn, id int64) (bool, error) {
	if alive, known := s.verdicts[id]; known || id == 0 {
		return alive || id == 0, nil
	}
	now, err := s.inspect(ctx, conn, id)
	if err == nil && now.ttl > 0 && s.ended == nil {
		s.ended, err = s.readEnds(ctx)
	}
	if err != nil {
		return false, err
	}
	exists := now.ttl > 0 && !s.ended[id]
	same := now.inside || now.predatesTarget || !now.outside && s.sameHistory && (now.ttl == s.ttls[id] || s.ttls[id] == 0)
	if exists && !same {
		fmt.Fprintf(s.out, "warning: lease %x may be another client's now, and counts as ended\n", uint64(id))
	}
	s.verdicts[id] = exists && same
	return exists && same, nil
}

// readEnds returns those of the target's leases whose end the repository has recorded since.
func (s *survivors) readEnds(ctx context.Context) (map[int64]bool, error) {
	report, finish := s.progress()
	defer finish()
	ended, listed := map[int64]bool{}, map[int64]int{}
	var lists int
	var inList bool
	for r, err := range s.repository.After(ctx, s.point) {
		if err != nil {
			return nil, err
		}
		switch r.Kind {
		case repository.KindRevision:
			report(int64(r.Revision-s.point.Revision), int64(s.repository.Newest()-s.point.Revision))
		case repository.KindAllLeases:
			lists, inList = lists+1, true
		case repository.KindLeases:
			inList = false
		case repository.KindLease:
			_, wanted := s.ttls[r.Lease.ID]
			if wanted && r.Lease.Ended {
				ended[r.Lease.ID] = true
			} else if wanted && inList {
				listed[r.Lease.ID]++
			}
		}
	}
	for id := range s.ttls {
		ended[id] = ended[id] || listed[id] < lists
	}
	return ended, nil
}
