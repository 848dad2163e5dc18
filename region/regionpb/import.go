package regionpb

import (
	"encoding/binary"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// Import writes versions as another cluster numbered them, without evaluation (H3). It is alone in its entry, and
// only a single-group cluster at level 6 has any.
type Import struct {
	// Base is the revision that must precede the entry, and Count how many it consumes.
	Base  mvcc.Revision
	Count uint64
	// Sparse says that the versions are not the whole history of those revisions, so they are no watch events.
	Sparse bool
	// Versions ascend by revision and position, within the revisions that the entry consumes.
	Versions []ImportedVersion
	Records  []RecordEffect
}

// ImportedVersion is a version with what it replaces, which evaluation would have found.
type ImportedVersion struct {
	mvcc.Version
	// WasLive says that the key existed before. The version number does not tell if its predecessors are missing.
	WasLive bool
	// Detach is the lease that the key leaves, or 0.
	Detach int64
}

// Valid reports whether the import can be applied.
func (m *Import) Valid() bool {
	last, through := mvcc.EventID{Rev: m.Base, Sub: mvcc.SubMax}, m.Base+mvcc.Revision(m.Count)
	for i := range m.Versions {
		v := &m.Versions[i]
		if len(v.Key) == 0 || v.Check() != nil || !last.Before(v.ID()) || v.Mod > through {
			return false
		}
		last = v.ID()
	}
	return m.Base >= 1 && through >= m.Base && through < mvcc.Latest
}

// Size is the exact length of the encoding.
func (m *Import) Size() int {
	n := uvarintLen(uint64(m.Base)) + 1 + uvarintLen(uint64(len(m.Versions))) + recordsSize(m.Records)
	for i := range m.Versions {
		v := &m.Versions[i]
		for _, x := range v.numbers(m.Base) {
			n += uvarintLen(x)
		}
		n += 1 + bytesLen(v.Key) + bytesLen(v.Value)
	}
	return n
}

func (v *ImportedVersion) numbers(base mvcc.Revision) [6]uint64 {
	return [...]uint64{uint64(v.Mod - base), uint64(v.Sub), uint64(v.Create), uint64(v.Version.Version), zig(v.Lease), zig(v.Detach)}
}

func (m *Import) append(b []byte) []byte {
	b = pdpb.AppendBool(binary.AppendUvarint(b, uint64(m.Base)), m.Sparse)
	b = binary.AppendUvarint(b, uint64(len(m.Versions)))
	for i := range m.Versions {
		v := &m.Versions[i]
		for _, x := range v.numbers(m.Base) {
			b = binary.AppendUvarint(b, x)
		}
		b = pdpb.AppendBytes(pdpb.AppendBytes(pdpb.AppendBool(b, v.WasLive), v.Key), v.Value)
	}
	return appendRecords(b, m.Records)
}

func (d *decoder) imported(count uint64) *Import {
	m := &Import{Base: mvcc.Revision(d.Uvarint()), Count: count, Sparse: d.Bool()}
	m.Versions = make([]ImportedVersion, d.Len(9))
	for i := range m.Versions {
		v := &m.Versions[i]
		v.Mod, v.Sub, v.Create, v.Version.Version = m.Base+mvcc.Revision(d.Uvarint()), int64(d.Uvarint()), mvcc.Revision(d.Uvarint()), int64(d.Uvarint())
		v.Lease, v.Detach, v.WasLive, v.Key, v.Value = d.Varint(), d.Varint(), d.Bool(), d.Bytes(), d.Bytes()
	}
	if m.Records = d.records(); !m.Valid() {
		d.Fail("import")
	}
	return m
}
