package regionpb

import (
	"context"
	"encoding/binary"
	"errors"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// HashRequest asks a store for a page of the hash records of some regions.
type HashRequest struct {
	Cut       pdpb.Cut // replicas must be complete through it
	At, Floor mvcc.Revision
	// OnlyAlive asks only whether any key is alive at At. Alive says that one is, in any region.
	OnlyAlive, Alive bool
	// The page begins after this position.
	AfterRev mvcc.Revision
	AfterSub int64
	Regions  []RegionEpoch
}

// RegionEpoch names a region as the sender knows it, so that a later split is noticed.
type RegionEpoch struct {
	ID    RegionID
	Epoch uint64
}

// HashResponse is the response to a HashRequest.
type HashResponse struct {
	Alive, Last bool
	Records     []HashRecord
}

// HashRecord is the position and checksum of one version. Values need not travel (C6).
type HashRecord struct {
	Rev mvcc.Revision
	Sub int64
	Len int    // bytes that the checksum covers
	CRC uint32 // CRC-32C
}

// Checksum returns the record of a version.
func Checksum(r *mvcc.HashRecord) HashRecord {
	return HashRecord{Rev: r.Mod, Sub: r.Sub, Len: len(r.Key) + len(r.Value), CRC: mvcc.HashUpdate(0, r)}
}

// HashView is the pinned state of the regions of a HashRequest.
type HashView interface {
	// AnyAlive reports whether the regions have a live key at the request's revision.
	AnyAlive() (bool, error)
	// Walk yields the requested records in order until yield returns false. For alive, see HashRequest.
	Walk(ctx context.Context, alive bool, yield func(HashRecord) bool) error
	Close() error
}

const (
	hashVersion     = 2
	hashRecordBytes = 8 + 8 + 4 + 4
	hashErrorFlag   = 4 // an error code follows
)

func hashFlags(bit0, bit1 bool) (flags byte) {
	if bit0 {
		flags |= 1
	}
	if bit1 {
		flags |= 2
	}
	return flags
}

// AppendHashRequest encodes a request.
func AppendHashRequest(b []byte, q *HashRequest) []byte {
	b = binary.AppendUvarint(append(b, hashVersion, hashFlags(q.OnlyAlive, q.Alive)), uint64(q.Cut))
	for _, n := range [...]int64{int64(q.At), int64(q.Floor), int64(q.AfterRev), q.AfterSub} {
		b = binary.AppendVarint(b, n)
	}
	for _, r := range q.Regions {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.ID)), r.Epoch)
	}
	return b
}

// DecodeHashRequest decodes a request.
func DecodeHashRequest(b []byte) (*HashRequest, error) {
	d := pdpb.NewDec(b)
	d.Version(hashVersion)
	flags := d.Byte()
	q := &HashRequest{
		OnlyAlive: flags&1 != 0, Alive: flags&2 != 0, Cut: pdpb.Cut(d.Uvarint()),
		At: mvcc.Revision(d.Varint()), Floor: mvcc.Revision(d.Varint()), AfterRev: mvcc.Revision(d.Varint()), AfterSub: d.Varint(),
	}
	for len(d.Rest()) > 0 {
		q.Regions = append(q.Regions, RegionEpoch{RegionID(d.Uvarint()), d.Uvarint()})
	}
	if q.At < 0 || q.AfterRev < 0 {
		d.Fail("negative revision")
	}
	return q, d.Done()
}

// AppendHashResponse encodes a response, or err if that is an *Error. It returns any other err.
func AppendHashResponse(b []byte, resp *HashResponse, err error) ([]byte, error) {
	if re, ok := errors.AsType[*Error](err); ok {
		return append(b, hashVersion, hashErrorFlag, byte(re.Code)), nil
	} else if err != nil {
		return nil, err
	}
	b = append(b, hashVersion, hashFlags(resp.Alive, resp.Last))
	for _, r := range resp.Records {
		b = binary.BigEndian.AppendUint64(b, uint64(r.Rev))
		b = binary.BigEndian.AppendUint64(b, uint64(r.Sub))
		b = binary.BigEndian.AppendUint32(b, uint32(r.Len))
		b = binary.BigEndian.AppendUint32(b, r.CRC)
	}
	return b, nil
}

// DecodeHashResponse decodes a response, or the error that was sent in its place.
func DecodeHashResponse(b []byte) (*HashResponse, error) {
	switch {
	case len(b) < 2 || b[0] != hashVersion:
		return nil, corrupt("hash response header")
	case b[1]&hashErrorFlag != 0 && len(b) == 3:
		return nil, ErrorOf(Code(b[2]))
	case b[1]&hashErrorFlag != 0 || (len(b)-2)%hashRecordBytes != 0:
		return nil, corrupt("hash response length")
	}
	resp := &HashResponse{Alive: b[1]&1 != 0, Last: b[1]&2 != 0}
	for b = b[2:]; len(b) > 0; b = b[hashRecordBytes:] {
		resp.Records = append(resp.Records, HashRecord{
			Rev: mvcc.Revision(binary.BigEndian.Uint64(b)), Sub: int64(binary.BigEndian.Uint64(b[8:])),
			Len: int(binary.BigEndian.Uint32(b[16:])), CRC: binary.BigEndian.Uint32(b[20:]),
		})
	}
	return resp, nil
}
