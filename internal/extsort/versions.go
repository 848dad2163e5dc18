package extsort

import (
	"context"
	"encoding/binary"
	"iter"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// AddVersion adds a version under its key.
func (s *Sorter) AddVersion(ctx context.Context, v *mvcc.Version) error {
	s.value = s.value[:0]
	for _, n := range [...]int64{int64(v.Mod), v.Sub, int64(v.Create), v.Version, v.Lease} {
		s.value = binary.AppendVarint(s.value, n)
	}
	s.value = pdpb.AppendBytes(s.value, v.Value)
	return s.Add(ctx, v.Key, s.value)
}

// Versions is All for what AddVersion added.
func (s *Sorter) Versions(ctx context.Context) iter.Seq2[*mvcc.Version, error] {
	return func(yield func(*mvcc.Version, error) bool) {
		var v mvcc.Version
		for r, err := range s.All(ctx) {
			if err == nil {
				d := pdpb.NewDec(r.Value)
				v = mvcc.Version{Key: r.Key, Mod: mvcc.Revision(d.Varint()), Sub: d.Varint(), Create: mvcc.Revision(d.Varint()),
					Version: d.Varint(), Lease: d.Varint(), Value: d.Bytes()}
				err = d.Done()
			}
			if !yield(&v, err) || err != nil {
				return
			}
		}
	}
}
