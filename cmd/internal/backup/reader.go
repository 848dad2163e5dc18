package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/base/failure"
	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// ErrIncomplete reports a backup that is still running or was interrupted.
var ErrIncomplete = errors.New("the backup is incomplete: it is still running or was interrupted")

// Reader reads a complete backup. What a method passes to its callback is verified only when the method succeeds.
type Reader struct {
	Manifest
	// Checksum identifies the backup and covers all of it.
	Checksum string

	store objstore.Store // decrypts
}

// Open reads the manifest of an unencrypted backup in a directory.
func Open(dir string) (*Reader, error) {
	return OpenIn(context.Background(), objstore.Dir(dir), objstore.Keys{})
}

// OpenIn reads the manifest of the backup in s.
func OpenIn(ctx context.Context, s objstore.Store, keys objstore.Keys) (*Reader, error) {
	r := &Reader{store: objstore.Encrypted(s, keys)}
	data, err := objstore.Get(ctx, r.store, manifestFile)
	if errors.Is(err, fs.ErrNotExist) {
		switch _, err := objstore.Get(ctx, s, incompleteFile); {
		case err == nil:
			return nil, fmt.Errorf("%s: %w", s, ErrIncomplete)
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
		return nil, failure.NotFound.Errorf("%s is not a backup: it does not exist, or has no %s", s, manifestFile)
	}
	if err == nil {
		r.Manifest, r.Checksum, err = decodeManifest(data)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read %s: %w", objstore.Path(s, manifestFile), err)
	}
	return r, nil
}

func (r *Reader) read(ctx context.Context, name string, want File, m proto.Message, visit func() error) error {
	f, err := r.store.Open(ctx, name)
	if err == nil {
		defer f.Close()
		err = readRecords(ctx, f, want, m, visit)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", objstore.Path(r.store, name), err)
	}
	return nil
}

// ReadRange visits the keys of range i in order.
//
// Sub is a key's position in the whole backup. It is unique (R1), and members agree on it without reading each
// other's ranges.
func (r *Reader) ReadRange(ctx context.Context, i int, visit func(*mvcc.Version) error) error {
	var position int64
	for _, earlier := range r.Ranges[:i] {
		position += earlier.Records
	}
	var k backuppb.Key
	var previous []byte
	span := r.Span(i)
	return r.read(ctx, rangeFile(i), r.Ranges[i].File, &k, func() error {
		if bytes.Compare(k.Key, previous) <= 0 || !span.Contains(k.Key) {
			return fmt.Errorf("key %.64q is out of order", k.Key)
		}
		v := versionOf(&k)
		v.Sub = position
		if v.Check() != nil || v.Tombstone() || k.ModRevision > r.Revision {
			return fmt.Errorf("key %.64q has an invalid revision or version", k.Key)
		}
		previous = k.Key
		position++
		return visit(v)
	})
}

// ReadLeases visits the leases. Their records have no grant number.
func (r *Reader) ReadLeases(ctx context.Context, visit func(id int64, rec regionpb.LeaseRecord) error) error {
	var l backuppb.Lease
	return r.read(ctx, leasesFile, r.Leases, &l, func() error {
		rec := regionpb.LeaseRecord{TTL: l.Ttl, Remaining: l.Remaining}
		for _, s := range l.Spans {
			if bytes.Compare(s.Start, s.End) >= 0 {
				return fmt.Errorf("lease %x has an invalid span", uint64(l.Id))
			}
			rec.Spans = append(rec.Spans, mvcc.Span{Start: s.Start, End: s.End})
		}
		return visit(l.Id, rec)
	})
}

// Export sends the keys of the wanted ranges, the tombstones of the backup's revision, and the leases. It does not open
// the files of other ranges. progress may be nil, and counts keys.
func (r *Reader) Export(ctx context.Context, wants func(i int) bool, to export.Receiver, progress func(done, total int64)) error {
	var wanted []int
	m := meter{report: progress, total: int64(len(r.Deleted))}
	for i, file := range r.Ranges {
		if wants(i) {
			wanted = append(wanted, i)
			m.total += file.Records
		}
	}
	send := func(v *mvcc.Version) error {
		m.count(v)
		return to.Key(v)
	}
	for _, i := range wanted {
		if err := r.ReadRange(ctx, i, send); err != nil {
			return err
		}
	}
	if err := r.ReadDeletions(send); err != nil {
		return err
	}
	return r.ReadLeases(ctx, to.Lease)
}

// ReadDeletions visits the tombstones of the backup's revision. Their positions follow those of the live keys.
func (r *Reader) ReadDeletions(visit func(*mvcc.Version) error) error {
	keys, _ := r.Size()
	for i, key := range r.Deleted {
		if err := visit(&mvcc.Version{Key: key, Mod: mvcc.Revision(r.Revision), Sub: keys + int64(i)}); err != nil {
			return err
		}
	}
	return nil
}

// ReadAuth returns the users and roles.
func (r *Reader) ReadAuth(ctx context.Context) (settings []pdpb.Setting, err error) {
	var s backuppb.Setting
	err = r.read(ctx, authFile, r.Auth, &s, func() error {
		settings = append(settings, pdpb.Setting{Name: string(s.Name), Value: append([]byte{}, s.Value...)})
		return nil
	})
	return settings, err
}

// Verify reads every file. It reports progress in keys.
func (r *Reader) Verify(ctx context.Context, progress func(done, total int64)) error {
	if _, err := r.ReadAuth(ctx); err != nil {
		return err
	}
	var done int64
	total, _ := r.Size()
	for i := range r.Ranges {
		if err := r.ReadRange(ctx, i, func(*mvcc.Version) error { done++; return nil }); err != nil {
			return err
		}
		progress(done, total)
	}
	return r.ReadLeases(ctx, func(int64, regionpb.LeaseRecord) error { return nil })
}
