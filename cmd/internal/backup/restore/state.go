package restore

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/extsort"
	"braid/cmd/internal/backup/repository"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Receiver takes the state of a backup or a point, without its history. The calls come in the order of the methods.
type Receiver interface {
	// Overlaps reports whether a span may have keys that the receiver wants. It may be called at any time.
	Overlaps(span mvcc.Span) bool
	// Deletions takes some of the keys that the state's revision deleted. It is called, perhaps without keys, only if all
	// of them are known.
	Deletions(keys [][]byte) error
	// Key takes the live keys in order. v is valid during the call.
	Key(v *mvcc.Version) error
	// Lease takes times in seconds.
	Lease(id, ttl, remaining int64) error
}

// State is what a Receiver is not sent.
type State struct {
	Settings []pdpb.Setting // users and roles
	Warnings []string
}

// SendBackup sends the state of a backup. It uses only the Progress of the options.
func SendBackup(ctx context.Context, b *backup.Reader, to Receiver, o Options) (State, error) {
	res := &Result{}
	if err := res.readUsers(ctx, b); err != nil {
		return State{}, err
	}
	if b.Whole {
		if err := to.Deletions(b.Deleted); err != nil {
			return State{}, err
		}
	}
	m := &merger{ctx: ctx, o: o, full: b, wants: to.Overlaps}
	m.total, _ = b.Size()
	for i := range b.Ranges {
		if err := m.readRange(i, to.Key); err != nil {
			return State{}, err
		}
	}
	leases := leaseSender{to: to}
	if err := b.ReadLeases(ctx, leases.send); err != nil {
		return State{}, err
	}
	leases.unknown.report(res)
	return State{res.Settings, res.Warnings}, nil
}

// SendPoint sends the state of a point. It sorts in scratch, and uses only Progress and AcceptUnknownUsers of the options.
func SendPoint(ctx context.Context, r *repository.Reader, p repository.Point, scratch string, to Receiver, o Options) (_ State, err error) {
	res := &Result{}
	m := &merger{ctx: ctx, o: Options{Progress: o.Progress}, res: res, wants: to.Overlaps, emit: to.Key, total: p.Full.Keys + int64(p.Revision-p.Full.Revision),
		changes: extsort.Sorter{Dir: scratch, LastOnly: true}, leases: leaseSorter{records: extsort.Sorter{Dir: scratch}}}
	defer func() { err = errors.Join(err, m.changes.Close(), m.leases.records.Close()) }()
	m.full, err = r.OpenFull(ctx, p.Full)
	if err != nil {
		return State{}, err
	}
	if err := res.readUsers(ctx, m.full); err != nil {
		return State{}, err
	}
	log := r.Changes(ctx, p, false)
	if p.Revision > p.Full.Revision {
		log, err = sendingDeletions(log, p.Revision, to), to.Deletions(nil)
	} else if m.full.Whole {
		err = to.Deletions(m.full.Deleted)
	}
	if err != nil {
		return State{}, err
	}
	if err := m.readLog(log); err != nil {
		return State{}, err
	}
	settled := p
	settled.Position = max(m.settled, p.Full.Began)
	if err := res.chooseUsers(ctx, r, settled, o); err != nil {
		return State{}, err
	}
	if err := m.writeKeys(); err != nil {
		return State{}, err
	}
	later, err := m.leases.findLater(ctx, r.After(ctx, p))
	if err != nil {
		return State{}, err
	}
	leases := leaseSender{to: to}
	if err := m.leases.each(ctx, res.RangeOf, func(id int64, rec regionpb.LeaseRecord) error {
		rec.TTL = cmp.Or(rec.TTL, later[id])
		return leases.send(id, rec)
	}); err != nil {
		return State{}, err
	}
	leases.unknown.report(res)
	return State{res.Settings, res.Warnings}, nil
}

// sendingDeletions passes a log on, and sends the deletions of one revision.
func sendingDeletions(log iter.Seq2[*repository.Record, error], rev mvcc.Revision, to Receiver) iter.Seq2[*repository.Record, error] {
	return func(yield func(*repository.Record, error) bool) {
		for r, err := range log {
			if err == nil && r.Kind == repository.KindVersion && r.Version.Mod == rev && r.Version.Tombstone() {
				err = to.Deletions([][]byte{slices.Clone(r.Version.Key)})
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

type leaseSender struct {
	to      Receiver
	unknown unknownLeases
}

func (s *leaseSender) send(id int64, rec regionpb.LeaseRecord) error {
	s.unknown.complete(id, &rec)
	return s.to.Lease(id, rec.TTL, rec.Remaining)
}
