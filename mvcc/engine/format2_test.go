package engine

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
)

// appendVersionKey appends the engine key of a version in format 2.
func appendVersionKey(dst, key []byte, rev mvcc.Revision) []byte {
	return appendRevision(appendPrefix(dst, key), rev)
}

// format2 writes to an engine as releases 0.1 and 0.2 did, and leaves the whole migration to be done.
type format2 struct{ *Engine }

func (e format2) NewBatch() mvcc.Batch { return format2Batch{e.newBatch()} }

// writerOf returns e, or with old set its writer of format 2.
func writerOf(e *Engine, old bool) mvcc.Store {
	if old {
		return format2{e}
	}
	return e
}

type format2Batch struct{ *batch }

func (b format2Batch) Commit() error {
	current := b.b
	b.b = b.e.db.NewBatch()
	if err := errors.Join(copyInFormat2(b.b, current), current.Close(), b.b.Delete(keyMigration, nil)); err != nil {
		return err
	}
	b.e.migration.set([]byte{spaceUser}, 0)
	return b.batch.Commit()
}

func copyInFormat2(to, from *pebble.Batch) error {
	for r := from.Reader(); ; {
		kind, key, value, ok, err := r.Next()
		switch {
		case err != nil || !ok:
			return err
		case kind == pebble.InternalKeyKindDelete:
			err = to.Delete(key, nil)
		case key[0] != spaceUser:
			err = to.Set(key, value, nil)
		default:
			v := mvcc.Version{Value: value}
			if err := decodeMetadata(keySuffix(key), &v); err != nil {
				return err
			}
			prefix := key[:splitKey(key):splitKey(key)]
			err = to.Set(appendRevision(prefix, v.Mod), appendValue(nil, &v), nil)
		}
		if err != nil {
			return err
		}
	}
}
