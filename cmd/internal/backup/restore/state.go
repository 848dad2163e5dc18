package restore

import (
	"context"
	"errors"
	"iter"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/repository"
	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// State describes an export of a backup or a point.
type State struct {
	Settings []pdpb.Setting // users and roles
	// Whole says that all keys that the revision deleted were sent as tombstones.
	Whole    bool
	Warnings []string
}

// SendBackup exports a backup with the tombstones of its revision, and skips the files whose spans are not wanted. It
// uses only the Progress of the options.
func SendBackup(ctx context.Context, b *backup.Reader, wants func(mvcc.Span) bool, to export.Receiver, o Options) (State, error) {
	res := &Result{}
	if err := res.readUsers(ctx, b); err != nil {
		return State{}, err
	}
	completed := &ttlCompleter{Receiver: to}
	if err := b.Export(ctx, func(file int) bool { return wants(b.Span(file)) }, completed, o.Progress); err != nil {
		return State{}, err
	}
	completed.unknown.report(res)
	return State{res.Settings, b.Whole, res.Warnings}, nil
}

// SendPoint is SendBackup for a point. It sorts in scratch, and also uses Options.AcceptUnknownUsers.
func SendPoint(ctx context.Context, r *repository.Reader, p repository.Point, scratch string, wants func(mvcc.Span) bool, to export.Receiver, o Options) (_ State, err error) {
	b, err := r.OpenFull(ctx, p.Full)
	if err != nil {
		return State{}, err
	}
	res := &Result{}
	if err := res.readUsers(ctx, b); err != nil {
		return State{}, err
	}
	m := newMerger(ctx, b, p, scratch, Options{Progress: o.Progress}, res)
	defer func() { err = errors.Join(err, m.close()) }()
	m.wants = wants
	log, whole := r.Changes(ctx, p, false), true
	if p.Revision > p.Full.Revision {
		log = sendingDeletions(log, p.Revision, to)
	} else {
		whole, err = b.Whole, b.ReadDeletions(to.Key)
	}
	if err != nil {
		return State{}, err
	}
	if err := m.readLog(log); err != nil {
		return State{}, err
	}
	if err := res.chooseUsers(ctx, r, m.usersAt(p), o); err != nil {
		return State{}, err
	}
	completed := &ttlCompleter{Receiver: to}
	if _, err := m.export(r.After(ctx, p), completed); err != nil {
		return State{}, err
	}
	completed.unknown.report(res)
	return State{res.Settings, whole, res.Warnings}, nil
}

// sendingDeletions passes a log on, and sends the tombstones of one revision.
func sendingDeletions(log iter.Seq2[*repository.Record, error], rev mvcc.Revision, to export.Receiver) iter.Seq2[*repository.Record, error] {
	return func(yield func(*repository.Record, error) bool) {
		for r, err := range log {
			if err == nil && r.Kind == repository.KindVersion && r.Version.Mod == rev && r.Version.Tombstone() {
				err = to.Key(&r.Version)
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

// ttlCompleter replaces unknown TTLs on their way to a receiver.
type ttlCompleter struct {
	export.Receiver
	unknown unknownLeases
}

func (c *ttlCompleter) Lease(id int64, rec regionpb.LeaseRecord) error {
	c.unknown.complete(id, &rec)
	return c.Receiver.Lease(id, rec)
}
