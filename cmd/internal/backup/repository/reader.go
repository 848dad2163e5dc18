package repository

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/objstore"
)

var errExpired = errors.New("the retention has removed the restore point while it was being read")

// Reader reads a repository as it was when it was opened, beside a running writer. It belongs to one goroutine.
type Reader struct {
	*Catalog

	store objstore.Store
	keys  objstore.Keys
	// newest locates parts. It is replaced when a merge has deleted one.
	newest  *Catalog
	indexes map[ID][]Part
}

// indexesMax bounds the cached indexes.
const indexesMax = 64

// Open reads the newest checkpoint. The keys are needed only for the data.
func Open(ctx context.Context, s objstore.Store, keys objstore.Keys) (*Reader, error) {
	c, err := Load(ctx, s)
	if err != nil {
		return nil, err
	}
	return &Reader{Catalog: c, store: s, keys: keys, newest: c, indexes: map[ID][]Part{}}, nil
}

// OpenFull opens a full backup.
func (r *Reader) OpenFull(ctx context.Context, f Full) (*backup.Reader, error) {
	b, err := backup.OpenIn(ctx, fullStore(r.store, f.ID), r.keys)
	if err != nil {
		return nil, err
	}
	if keys, size := b.Size(); b.Revision != int64(f.Revision) || keys != f.Keys || size != f.Bytes {
		return nil, damaged(r.store, fullDir+string(f.ID), "holds another backup")
	}
	return b, nil
}

func readPart(ctx context.Context, s objstore.Store, p Part) ([]byte, error) {
	data, err := get(ctx, s, partName(p.ID))
	if err == nil && checksum(data) != p.SHA256 {
		return nil, damaged(s, partName(p.ID), "has a wrong checksum")
	}
	return data, err
}

func readIndex(ctx context.Context, s objstore.Store, p Part) (children []Part, err error) {
	data, err := readPart(ctx, s, p)
	if err == nil && (json.Unmarshal(data, &children) != nil || spanOf(children) != p.Span) {
		return nil, damaged(s, partName(p.ID), "is not a valid index")
	}
	return children, err
}

// Changes yields what a point adds to its full backup. With history, that includes the backup's own revision, whose
// deletions it lacks (J6). Without, it needs nothing that was stored before the backup began. A record is valid until
// the next.
func (r *Reader) Changes(ctx context.Context, p Point, history bool) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		var after, last Position
		if !history {
			after = p.Full.Began
		}
		for rec, err := range r.scan(ctx, p.log, p.Position, func(s Span) bool { return s.Revision >= p.Full.Revision && s.Last > after }) {
			if err != nil {
				yield(nil, err)
				return
			}
			if rec.Revision < p.Full.Revision || rec.Position <= after {
				continue
			}
			own := rec.Kind == KindRevision && rec.Revision == p.Full.Revision
			if !own && rec.Position > max(last, after)+1 {
				break
			}
			last = rec.Position
			// The backup has newer leases and users than the log had when it began.
			if (rec.Position > p.Full.Began || own || rec.Kind == KindVersion) && !yield(rec, nil) {
				return
			}
		}
		if max(last, after) != p.Position {
			yield(nil, errExpired)
		}
	}
}

// scan yields a log's records through a position, from the parts that want accepts. It must accept the index of a
// part that it accepts.
func (r *Reader) scan(ctx context.Context, log, through Position, want func(Span) bool) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		d, err := newDecoder(r.keys)
		if err != nil {
			yield(nil, err)
			return
		}
		defer d.zstd.Close()
		for next, more := log, true; more && next <= through; {
			p, data, err := r.fetch(ctx, log, func(s Span) bool { return s.Last >= next && s.First <= through && want(s) })
			if err == nil && p == nil {
				return
			}
			if err == nil {
				err = d.decode(data, p.Span, func(rec *Record) bool {
					more = rec.Position < next || rec.Position <= through && yield(rec, nil)
					return more
				})
				if next = p.Last + 1; err != nil {
					err = fmt.Errorf("failed to read %s: %w", objstore.Path(r.store, partName(p.ID)), err)
				}
			}
			if err != nil {
				yield(nil, err)
				return
			}
		}
	}
}

// fetch reads the first part with segments that want accepts, if any. It follows a part that a merge has replaced.
func (r *Reader) fetch(ctx context.Context, log Position, want func(Span) bool) (*Part, []byte, error) {
	var failed ID
	var failure error
	for {
		l := r.newest.log(log)
		if l == nil {
			return nil, nil, errExpired
		}
		p, err := r.find(ctx, l.Parts, want)
		if p == nil {
			return nil, nil, nil
		}
		if p.ID == failed {
			return nil, nil, failure
		}
		if err == nil {
			var data []byte
			if data, err = readPart(ctx, r.store, *p); err == nil {
				return p, data, nil
			}
		}
		newest, loadErr := Load(ctx, r.store)
		if errors.Is(loadErr, ErrEmpty) {
			newest = &Catalog{}
		} else if loadErr != nil {
			return nil, nil, err
		}
		if err := newest.Follows(r.newest.Identity); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", r.store, err)
		}
		r.newest, failed, failure = newest, p.ID, err
	}
}

// find returns the first part with segments that want accepts, or with an error the index that cannot be read.
func (r *Reader) find(ctx context.Context, parts []Part, want func(Span) bool) (*Part, error) {
	for i := range parts {
		p := &parts[i]
		if !want(p.Span) {
			continue
		}
		if !p.Index {
			return p, nil
		}
		children, cached := r.indexes[p.ID]
		if !cached {
			var err error
			if children, err = readIndex(ctx, r.store, *p); err != nil {
				return p, err
			}
			if len(r.indexes) == indexesMax {
				clear(r.indexes)
			}
			r.indexes[p.ID] = children
		}
		if found, err := r.find(ctx, children, want); found != nil {
			return found, err
		}
	}
	return nil, nil
}

// Verify reads everything that a restore could need. It reports progress in keys and entries.
func (r *Reader) Verify(ctx context.Context, progress func(done, total int64)) error {
	logs := r.Restorable()
	if len(logs) == 0 {
		return errNoFull
	}
	var done, total int64
	for _, l := range logs {
		total += int64(l.Tip.Position - l.Parts[0].First)
		for _, f := range l.Fulls {
			total += f.Keys
		}
	}
	for _, l := range logs {
		for _, f := range l.Fulls {
			b, err := r.OpenFull(ctx, f)
			if err == nil {
				err = b.Verify(ctx, func(keys, _ int64) { progress(done+keys, total) })
			}
			if done += f.Keys; err != nil {
				return err
			}
		}
		for rec, err := range r.Changes(ctx, Point{Position: l.Tip.Position, Full: l.Fulls[0], log: l.Start}, true) {
			if err != nil {
				return err
			}
			if rec.Kind.beginsEntry() {
				if done++; done%4096 == 0 {
					progress(done, total)
				}
			}
		}
	}
	return r.verifyCheckpoint(ctx)
}

// verifyCheckpoint reads both copies of the newest checkpoint, unless it is being written or replaced.
func (r *Reader) verifyCheckpoint(ctx context.Context) error {
	before, err := listCheckpoints(ctx, r.store)
	if err != nil || len(before) != 1 || before[0] == 1 {
		return err
	}
	for _, suffix := range copies {
		if _, failure := readCheckpoint(ctx, r.store, before[0], suffix); failure != nil {
			after, err := listCheckpoints(ctx, r.store)
			if err != nil || !slices.Equal(before, after) {
				return err
			}
			return fmt.Errorf("%w; restores use its other copy", failure)
		}
	}
	return nil
}
