package engine

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"

	"braid/mvcc"
)

// Digest identifies the contents of a span. Stores compare digests, so their definition is part of the cluster version.
type Digest struct {
	Versions [sha256.Size]byte
	// Records have no revisions, and are equal only on replicas that have applied the same items.
	Records [sha256.Size]byte
}

// Digest hashes the keys of span that are alive at floor, all events in (floor, at], and the span's records. The
// result depends neither on later writes nor on the progress of GC, which must not have passed floor (Q1). step is
// told the size of each record; it may sleep, and its error ends the walk.
func (s *Snapshot) Digest(span mvcc.Span, floor, at mvcc.Revision, step func(bytes int) error) (d Digest, err error) {
	h := recordHash{Hash: sha256.New()}
	var settled []byte // prefix of the last key whose state at floor is known
	err = s.eachVersion(span, func(key, value []byte) error {
		switch rev := keyRevision(key); {
		case rev > at || hasPrefix(key, settled):
		case rev > floor:
			h.add(key, value)
		default:
			settled = append(settled[:0], key[:len(key)-revisionLen]...)
			if !isTombstone(value) {
				h.add(key, value)
			}
		}
		return step(len(key) + len(value))
	})
	h.Sum(d.Versions[:0])
	h.Reset()
	for _, kind := range mvcc.RecordKinds {
		if err == nil {
			err = s.eachRecord(kind, span, func(key, value []byte) (bool, error) {
				h.add(key, value)
				return true, step(len(key) + len(value))
			})
		}
	}
	if err != nil {
		return Digest{}, fmt.Errorf("engine: digest of %v: %w", span, err)
	}
	h.Sum(d.Records[:0])
	return d, nil
}

type recordHash struct {
	hash.Hash
	lengths []byte
}

func (h *recordHash) add(key, value []byte) {
	h.lengths = binary.AppendUvarint(binary.AppendUvarint(h.lengths[:0], uint64(len(key))), uint64(len(value)))
	h.Write(h.lengths)
	h.Write(key)
	h.Write(value)
}
