package regionpb

import (
	"encoding/binary"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
)

// DirectRequest asks the leaders on one store to lock, evaluate and prepare their parts of an attempt (T7).
// Its response is that of a PrepareRequest. Only at level 3.
type DirectRequest struct {
	Attempt      pdpb.AttemptID
	Fence        pdpb.Fence // under which it was permitted (F5)
	Participants []RegionID // on all stores, ascending
	Parts        []DirectPart
}

// DirectPart is one region's share of a transaction's compares and success branch.
type DirectPart struct {
	Region   RegionID
	Epoch    uint64
	Compares []*pb.Compare    // of single keys
	Puts     []*pb.PutRequest // without PrevKv and IgnoreValue
	Subs     []int64          // the ordinal of each put in the transaction (R1)
}

// EncodeDirectRequest returns the encoding of r.
func EncodeDirectRequest(r *DirectRequest) ([]byte, error) {
	size := 32 + 16*len(r.Participants) // an estimate, so that values are copied once
	for i := range r.Parts {
		for _, put := range r.Parts[i].Puts {
			size += len(put.Key) + len(put.Value) + 24
		}
	}
	b := append(make([]byte, 0, size), rpcV1)
	b = binary.AppendUvarint(b, uint64(r.Attempt))
	b = binary.AppendUvarint(b, uint64(r.Fence+1)) // AnyFence takes one byte
	b = appendRegions(b, r.Participants)
	b = binary.AppendUvarint(b, uint64(len(r.Parts)))
	for i := range r.Parts {
		p := &r.Parts[i]
		b = binary.AppendUvarint(b, uint64(p.Region))
		b = binary.AppendUvarint(b, p.Epoch)
		b = binary.AppendUvarint(b, uint64(len(p.Compares)))
		for _, c := range p.Compares {
			data, err := proto.Marshal(c)
			if err != nil {
				return nil, err
			}
			b = appendBytes(b, data)
		}
		b = binary.AppendUvarint(b, uint64(len(p.Puts)))
		for j, put := range p.Puts {
			b = binary.AppendUvarint(b, uint64(p.Subs[j]))
			b = appendBytes(appendBytes(b, put.Key), put.Value)
			b = appendBool(binary.AppendUvarint(b, zig(put.Lease)), put.IgnoreLease)
		}
	}
	return b, nil
}

// DecodeDirectRequest reverses EncodeDirectRequest. The result aliases data.
func DecodeDirectRequest(data []byte) (*DirectRequest, error) {
	d := newDecoder(data)
	d.Version(rpcV1)
	r := &DirectRequest{Attempt: pdpb.AttemptID(d.Uvarint()), Fence: pdpb.Fence(d.Uvarint()) - 1}
	r.Participants = d.participants(r.Attempt)
	if r.Parts = make([]DirectPart, d.Len(4)); len(r.Parts) == 0 {
		d.Fail("direct request without parts")
	}
	for i := range r.Parts {
		r.Parts[i] = d.directPart()
		if _, ok := slices.BinarySearch(r.Participants, r.Parts[i].Region); !ok {
			d.Fail("region %d is not a participant", r.Parts[i].Region)
		}
	}
	return r, d.Done()
}

func (d *decoder) directPart() DirectPart {
	p := DirectPart{Region: RegionID(d.Uvarint()), Epoch: d.Uvarint()}
	for range d.Len(1) {
		c := &pb.Compare{}
		if err := proto.Unmarshal(d.Bytes(), c); err != nil {
			d.Fail("compare: %v", err)
		}
		p.Compares = append(p.Compares, c)
	}
	n := d.Len(5)
	p.Puts, p.Subs = make([]*pb.PutRequest, n), make([]int64, n)
	for i := range n {
		p.Subs[i] = int64(d.Uvarint())
		p.Puts[i] = &pb.PutRequest{Key: d.Bytes(), Value: d.Bytes(), Lease: d.Varint(), IgnoreLease: d.Bool()}
	}
	return p
}
