package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/keyset"
	"braid/gateway/auth"
	"braid/internal/export"
	"braid/internal/extsort"
	"braid/mvcc"
	"braid/region/regionpb"
)

// ErrUnknownUsers reports a point whose restore could admit clients that the source refused.
var ErrUnknownUsers = errors.New("the users at the target are unknown")

// RunPoint makes a data directory from a point of a continuous backup. Only with Options.KeepRevision does it restore the
// history since the full backup.
func RunPoint(ctx context.Context, r *repository.Reader, p repository.Point, dir string, o Options) (*Result, error) {
	return run(dir, func() (*Result, error) {
		b, err := r.OpenFull(ctx, p.Full)
		if err != nil {
			return nil, err
		}
		return install(dir, o, func(staging string, res *Result) (err error) {
			res.Revision, res.Floor = p.Revision, p.Full.Revision
			// The time tells copies of a repository apart that were continued separately.
			content := fmt.Sprintf("%s at %d, revision %d, seen %d", b.Checksum, p.Position, p.Revision, p.Time.UnixNano())
			if err := res.describe(ctx, b, content, o); err != nil {
				return err
			}
			if err := res.allowForLoss(o, r.Newest()); err != nil {
				return err
			}
			local := res.hold()
			m := newMerger(ctx, b, p, staging, o.Stage(0, keysPercent), res)
			defer func() { err = errors.Join(err, m.close()) }()
			if err := m.readLog(r.Changes(ctx, p, o.KeepRevision)); err != nil {
				return err
			}
			if err := res.chooseUsers(ctx, r, m.usersAt(p), o); err != nil {
				return err
			}
			return res.load(ctx, staging, o, func(w *writer) error {
				found, err := m.export(r.After(ctx, p), &historyWriter{shareWriter: shareWriter{w, res, local}})
				if len(found) > 0 { // this depends on how far the repository has grown
					res.distinguish(fmt.Sprint("leases ", found))
				}
				return err
			})
		})
	})
}

// ReadKeys sorts a point's selected keys into keys, and returns the TTLs of their leases. A TTL of 0 is unknown.
func ReadKeys(ctx context.Context, r *repository.Reader, p repository.Point, selected keyset.Set, keys *extsort.Sorter, progress func(done, total int64)) (ttls map[int64]int64, err error) {
	b, err := r.OpenFull(ctx, p.Full)
	if err != nil {
		return nil, err
	}
	m := newMerger(ctx, b, p, keys.Dir, Options{Progress: progress}, &Result{})
	defer func() { err = errors.Join(err, m.close()) }()
	m.selects, m.wants = selected.Contains, selected.Overlaps
	if err := m.readLog(r.Changes(ctx, p, false)); err != nil {
		return nil, err
	}
	to := spanReceiver{ctx, keys, map[int64]int64{}}
	_, err = m.export(r.After(ctx, p), to)
	return to.ttls, err
}

// spanReceiver collects the result of ReadKeys.
type spanReceiver struct {
	ctx  context.Context
	keys *extsort.Sorter
	ttls map[int64]int64
}

func (s spanReceiver) Key(v *mvcc.Version) error { return s.keys.AddVersion(s.ctx, v) }

func (s spanReceiver) Lease(id int64, rec regionpb.LeaseRecord) error {
	if len(rec.Spans) > 0 {
		s.ttls[id] = rec.TTL
	}
	return nil
}

// chooseUsers replaces the last users before a point if they may have changed by then (J12).
func (res *Result) chooseUsers(ctx context.Context, r *repository.Reader, p repository.Point, o Options) error {
	u, err := r.Users(ctx, p, res.Settings)
	if err != nil {
		return err
	}
	state, risk := auth.StateOf(u.Settings), ""
	chosen := "with authentication disabled"
	if state.Enabled {
		chosen = "with authentication enabled"
	}
	switch u.Certainty {
	case repository.UsersUnconfirmed:
		res.warn("the backup did not confirm the users at the target; assumed the last known ones, %s", chosen)
	case repository.UsersMissing:
		risk = "the source changed them or denied the backup, which has not read them since"
		res.warn("%v; restored the last known ones, %s", ErrUnknownUsers, chosen)
	case repository.UsersNext:
		if u.Denied && !state.Enabled {
			risk = "the source denied the backup, and the next known ones have authentication disabled"
		}
		res.warn("%v; restored the next known ones, %s", ErrUnknownUsers, chosen)
	}
	if risk != "" && !o.AcceptUnknownUsers {
		return fmt.Errorf("%w: %s", ErrUnknownUsers, risk)
	}
	if state != auth.StateOf(res.Settings) { // this depends on how far the repository has grown
		res.distinguish(fmt.Sprintf("users %t %d", state.Enabled, state.Revision))
	}
	res.Settings, err = checkSettings(u.Settings)
	return err
}

// merger sorts a log's changes by key, and merges them with a full backup. Every member reads all of both, because a
// lease's record depends on keys in other ranges.
type merger struct {
	ctx         context.Context
	o           Options
	res         *Result
	full        *backup.Reader
	done, total int64
	selects     func(key []byte) bool
	wants       func(mvcc.Span) bool // if set, selects the files of the backup that are read

	changes extsort.Sorter
	leases  leaseSorter
	// settled is the last entry that matters to the users: a revision, users, or the empty list of leases that marks a
	// doubt about them. Users that were confirmed after it are those of the point's keys.
	settled repository.Position

	// key and lease are those of the last version.
	key   []byte
	lease int64
}

// newMerger returns a merger that sorts in scratch, and must be closed. It reports the log's users in res, and takes the
// ranges for the spans of leases from it.
func newMerger(ctx context.Context, full *backup.Reader, p repository.Point, scratch string, o Options, res *Result) *merger {
	return &merger{
		ctx: ctx, o: o, res: res, full: full, total: p.Full.Keys + int64(p.Revision-p.Full.Revision),
		selects: func([]byte) bool { return true },
		changes: extsort.Sorter{Dir: scratch, LastOnly: !o.KeepRevision},
		leases:  leaseSorter{records: extsort.Sorter{Dir: scratch}},
	}
}

func (m *merger) close() error { return errors.Join(m.changes.Close(), m.leases.records.Close()) }

// usersAt returns the point at which to look up the users of p, after readLog.
func (m *merger) usersAt(p repository.Point) repository.Point {
	p.Position = max(m.settled, p.Full.Began)
	return p
}

func (m *merger) step() {
	if m.done++; m.done%1024 == 0 && m.o.Progress != nil {
		m.o.Progress(m.done, m.total)
	}
}

func (m *merger) readLog(log iter.Seq2[*repository.Record, error]) error {
	err := m.full.ReadLeases(m.ctx, func(id int64, rec regionpb.LeaseRecord) error {
		return m.leases.add(m.ctx, 0, repository.Lease{ID: id, TTL: rec.TTL, Retired: rec.Retired()})
	})
	if err != nil {
		return err
	}
	var beforeLeases repository.Position
	for r, err := range log {
		if err != nil {
			return err
		}
		switch r.Kind {
		case repository.KindRevision:
			m.settled = r.Position
			m.step()
		case repository.KindVersion:
			if m.selects(r.Version.Key) {
				err = m.changes.AddVersion(m.ctx, &r.Version)
			}
		case repository.KindAllLeases:
			beforeLeases, m.leases.listed = m.settled, r.Position
		case repository.KindLeases:
			beforeLeases, m.settled = m.settled, r.Position
		case repository.KindLease:
			m.settled = beforeLeases
			err = m.leases.add(m.ctx, r.Position, r.Lease)
		case repository.KindUsers:
			m.settled = r.Position
			m.res.Settings, err = checkSettings(r.Users)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// export sends the point after readLog; with Options.KeepRevision, each key's history precedes its newest version. later
// is the log after the point. export returns the TTLs that it found only there.
func (m *merger) export(later iter.Seq2[*repository.Record, error], to export.Receiver) (found map[int64]int64, err error) {
	if err := m.sendKeys(to); err != nil {
		return nil, err
	}
	found, err = m.leases.findLater(m.ctx, later)
	if err != nil {
		return nil, err
	}
	return found, m.leases.each(m.ctx, m.res.RangeOf, func(id int64, rec regionpb.LeaseRecord) error {
		rec.TTL = cmp.Or(rec.TTL, found[id])
		return to.Lease(id, rec)
	})
}

func (m *merger) sendKeys(to export.Receiver) error {
	next, stop := iter.Pull2(m.changes.Versions(m.ctx))
	defer stop()
	change, err, more := next()
	// putChanges writes the changes of keys below limit, or all.
	putChanges := func(limit []byte) error {
		for ; more && err == nil && (limit == nil || bytes.Compare(change.Key, limit) < 0); change, err, more = next() {
			if change.Tombstone() && !m.o.KeepRevision {
				continue
			}
			if err := m.put(change, to); err != nil {
				return err
			}
		}
		return err
	}
	for i := range m.full.Ranges {
		if err := m.readRange(i, func(v *mvcc.Version) error {
			if err := putChanges(v.Key); err != nil {
				return err
			}
			// The log's copy of the backup's own revision has the source's order (J6).
			changed := more && bytes.Equal(change.Key, v.Key)
			if changed && (!m.o.KeepRevision || v.Mod == change.Mod) || !m.selects(v.Key) {
				return nil
			}
			return m.put(v, to)
		}); err != nil {
			return err
		}
	}
	if err := putChanges(nil); err != nil {
		return err
	}
	return m.finishKey()
}

// readRange visits the keys of one of the backup's ranges, unless none is needed.
func (m *merger) readRange(i int, visit func(*mvcc.Version) error) error {
	if span := m.full.Span(i); span.Empty() || m.wants != nil && !m.wants(span) {
		m.total -= m.full.Ranges[i].Records
		return nil
	}
	return m.full.ReadRange(m.ctx, i, func(v *mvcc.Version) error {
		m.step()
		return visit(v)
	})
}

// put takes the versions by key, and oldest first.
func (m *merger) put(v *mvcc.Version, to export.Receiver) error {
	if !bytes.Equal(v.Key, m.key) {
		if err := m.finishKey(); err != nil {
			return err
		}
		m.key = append(m.key[:0], v.Key...)
	}
	m.lease = v.Lease
	return to.Key(v)
}

func (m *merger) finishKey() error {
	if m.lease == 0 {
		return nil
	}
	return m.leases.attach(m.ctx, m.lease, m.key)
}
