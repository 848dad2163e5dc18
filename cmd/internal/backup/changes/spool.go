package changes

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"braid/cmd/internal/backup/spool"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// SpoolOptions bound what a stream reads ahead. When the spool is full, the stream stops reading.
type SpoolOptions = spool.Options

func newSpool(o SpoolOptions) *spool.Queue[Revision] {
	o.MemoryBytes = cmp.Or(o.MemoryBytes, 32<<20)
	return spool.New(o, spool.Codec[Revision]{Size: (*Revision).Size, Pack: packRevisions, Unpack: unpackRevisions})
}

// enqueue adds all of list, or after an error nothing.
func enqueue(ctx context.Context, q *spool.Queue[Revision], list []Revision) error {
	for len(list) > 0 {
		if err := q.MakeRoom(); err == nil {
			q.Add(list...)
			break
		} else if !errors.Is(err, spool.ErrFull) {
			return err
		}
		if err := q.AwaitReader(ctx); err != nil {
			return err
		}
	}
	return nil
}

func packRevisions(list []Revision) (b []byte, kept []Revision) {
	b = binary.AppendUvarint(nil, uint64(len(list)))
	for _, r := range list {
		b = binary.AppendVarint(binary.AppendVarint(b, int64(r.Number)), r.Seen.UnixNano())
		b = binary.AppendUvarint(b, uint64(len(r.Versions)))
		for _, v := range r.Versions {
			for _, n := range [...]int64{v.Sub, int64(v.Create), v.Version, v.Lease} {
				b = binary.AppendVarint(b, n)
			}
			b = pdpb.AppendBytes(pdpb.AppendBytes(b, v.Key), v.Value)
		}
	}
	return b, nil
}

func unpackRevisions(data []byte, _ []Revision) ([]Revision, error) {
	d := pdpb.NewDec(data)
	list := make([]Revision, d.Len(3))
	for i := range list {
		r := &list[i]
		r.Number, r.Seen, r.Versions = mvcc.Revision(d.Varint()), time.Unix(0, d.Varint()), make([]mvcc.Version, d.Len(6))
		for j := range r.Versions {
			r.Versions[j] = mvcc.Version{Mod: r.Number, Sub: d.Varint(), Create: mvcc.Revision(d.Varint()), Version: d.Varint(), Lease: d.Varint(), Key: d.Bytes(), Value: d.Bytes()}
		}
	}
	return list, d.Done()
}
