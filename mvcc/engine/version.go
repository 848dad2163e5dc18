package engine

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"braid/internal/cursor"
	"braid/mvcc"
)

// A version is one Pebble record, in one of two formats. The length of what follows the key's prefix tells them apart.
//
//	format 2: prefix ^Mod(8)                                                      -> metadata, value (codec.go)
//	format 3: prefix ^(Mod+1)(8) ^Sub(4) uvarint(Version) uvarint(Mod-Create) varint(Lease) -> value
//
// A tombstone in format 3 ends after its Version of 0. Pebble keeps the length of a value beside the key.
//
// A transaction can write a key twice. In format 2 the second record overwrites the first. In format 3 it shadows it:
// records of one revision sort by descending Sub, and Mod+1 puts all of them directly before the record in format 2,
// which can only be older. Reads take the first record of a revision, and MVCC GC removes the others.
const subLen = 4

// appendMetadata appends what follows the prefix in format 3.
func appendMetadata(dst []byte, v *mvcc.Version) []byte {
	dst = binary.BigEndian.AppendUint32(appendRevision(dst, v.Mod+1), ^uint32(v.Sub))
	if dst = binary.AppendUvarint(dst, uint64(v.Version)); v.Tombstone() {
		return dst
	}
	return binary.AppendVarint(binary.AppendUvarint(dst, uint64(v.Mod-v.Create)), v.Lease)
}

// decodeMetadata fills in everything of v but Key and Value.
func decodeMetadata(suffix []byte, v *mvcc.Version) error {
	if len(suffix) < revisionLen+subLen {
		return fmt.Errorf("%w: metadata % x", errBadKey, suffix)
	}
	r := cursor.New(suffix[revisionLen+subLen:])
	v.Mod, v.Sub = suffixRevision(suffix), int64(^binary.BigEndian.Uint32(suffix[revisionLen:]))
	v.Version, v.Create, v.Lease = int64(r.Uvarint()), 0, 0
	if !v.Tombstone() {
		v.Create = v.Mod - mvcc.Revision(r.Uvarint())
		v.Lease = r.Varint()
	}
	if r.Failed() || r.More() {
		return fmt.Errorf("%w: metadata % x", errBadKey, suffix)
	}
	return nil
}

// appendSeekKey appends a key that sorts after the records of key above a revision, and before all its others.
func appendSeekKey(dst, key []byte, at mvcc.Revision) []byte {
	return appendSeekSuffix(appendPrefix(dst, key), at)
}

func appendSeekSuffix(dst []byte, at mvcc.Revision) []byte {
	return append(appendRevision(dst, at+1), 0) // mvcc.Latest overflows to the right unsigned number
}

func keySuffix(enc []byte) []byte { return enc[splitKey(enc):] }

// hasMetadata reports whether a key's suffix is in format 3.
func hasMetadata(suffix []byte) bool { return len(suffix) > revisionLen }

// keyRevision returns the revision of a version key. It does not check the rest.
func keyRevision(enc []byte) mvcc.Revision { return suffixRevision(keySuffix(enc)) }

func suffixRevision(suffix []byte) mvcc.Revision {
	if len(suffix) < revisionLen {
		return 0 // decoding the key fails
	}
	rev := mvcc.Revision(^binary.BigEndian.Uint64(suffix))
	if hasMetadata(suffix) {
		rev--
	}
	return rev
}

// readVersion decodes the version that the iterator is on, except for its key.
func readVersion(it *pebble.Iterator, v *mvcc.Version) error {
	enc, err := it.ValueAndErr()
	if err != nil {
		return err
	}
	suffix := keySuffix(it.Key())
	if hasMetadata(suffix) {
		v.Value = enc
		return decodeMetadata(suffix, v)
	}
	v.Mod = suffixRevision(suffix)
	return decodeValue(enc, v)
}

// readHead is readVersion that returns only the length of the value, and in format 3 does not fetch it.
func readHead(it *pebble.Iterator, v *mvcc.Version) (valueBytes int, err error) {
	if suffix := keySuffix(it.Key()); hasMetadata(suffix) {
		lazy := it.LazyValue()
		v.Value = nil
		return lazy.Len(), decodeMetadata(suffix, v)
	}
	err = readVersion(it, v)
	valueBytes, v.Value = len(v.Value), nil
	return valueBytes, err
}

// alive reports whether the iterator is on a version that is no tombstone, without fetching a value from a blob file.
func alive(it *pebble.Iterator) (bool, error) {
	if suffix := keySuffix(it.Key()); hasMetadata(suffix) {
		var v mvcc.Version
		err := decodeMetadata(suffix, &v)
		return !v.Tombstone(), err
	}
	switch attributeOf(it) {
	case attributeAlive, attributeUnleased:
		return true, nil
	case attributeTombstone:
		return false, nil
	}
	enc, err := it.ValueAndErr()
	return !isTombstone(enc), err
}

// Short attributes are what Pebble keeps beside a key whose value lies elsewhere. In format 2 they are enough to
// count without fetching.
const (
	attributeAlive     pebble.ShortAttribute = 1
	attributeTombstone pebble.ShortAttribute = 2
	// attributeUnleased is alive and has no lease. Releases that do not know it fetch the value.
	attributeUnleased pebble.ShortAttribute = 3
)

func valueAttribute(key []byte, prefixLen int, value []byte) (pebble.ShortAttribute, error) {
	switch {
	case hasMetadata(key[prefixLen:]):
		return 0, nil
	case isTombstone(value):
		return attributeTombstone, nil
	}
	if v := (mvcc.Version{}); len(value) > 0 && value[0] == valuePut1 && decodeValue(value, &v) == nil && v.Lease == 0 {
		return attributeUnleased, nil
	}
	return attributeAlive, nil
}

// attributeOf returns 0 for a value that is stored with its key, and in format 3.
func attributeOf(it *pebble.Iterator) pebble.ShortAttribute {
	lazy := it.LazyValue()
	a, _ := lazy.TryGetShortAttribute()
	return a
}
