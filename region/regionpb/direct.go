package regionpb

import (
	"encoding/binary"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// DirectRequest asks the leaders on one store to lock, evaluate and prepare their parts of an attempt (T7).
// Its response is that of a PrepareRequest.
type DirectRequest struct {
	Attempt      pdpb.AttemptID
	Fence        pdpb.Fence // under which it was permitted (F5)
	Participants []RegionID // on all stores, ascending
	Parts        []DirectPart
	// Revocation, if not nil, is what each part does in place of compares and puts.
	Revocation *DirectRevocation
	// Registration, if not nil, is what the parts do besides. It excludes Revocation.
	Registration *DirectRegistration
}

// DirectRegistration registers a region for a lease in the attempt that first attaches keys there (L14).
type DirectRegistration struct {
	Lease int64
	Home  RegionID  // the participant that has the record, and neither compares nor puts
	Keys  mvcc.Span // the span of the other participant
}

// DirectRevocation ends leases that have their records in one region and their keys in one other (L13).
type DirectRevocation struct {
	Leases []LeaseLeft // without Remaining
	Term   uint64      // if not 0, only the leader of that term may end the records (L5)
	Home   RegionID    // the participant that has the records
	Keys   mvcc.Span   // the span of the other participant
}

// The versions of a direct request that ends with a revocation, and with a registration.
const (
	directRevokes   = 2
	directRegisters = 3
)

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
	version := byte(rpcV1)
	if r.Revocation != nil {
		version = directRevokes
	} else if r.Registration != nil {
		version = directRegisters
	}
	b := append(make([]byte, 0, size), version)
	b = binary.AppendUvarint(b, uint64(r.Attempt))
	b = binary.AppendUvarint(b, uint64(r.Fence+1)) // AnyFence takes one byte
	b = pdpb.AppendRegions(b, r.Participants)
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
			b = pdpb.AppendBytes(b, data)
		}
		b = binary.AppendUvarint(b, uint64(len(p.Puts)))
		for j, put := range p.Puts {
			b = binary.AppendUvarint(b, uint64(p.Subs[j]))
			b = pdpb.AppendBytes(pdpb.AppendBytes(b, put.Key), put.Value)
			b = pdpb.AppendBool(binary.AppendUvarint(b, zig(put.Lease)), put.IgnoreLease)
		}
	}
	switch version {
	case directRevokes:
		b = appendDirectRevocation(b, r.Revocation)
	case directRegisters:
		b = appendDirectRegistration(b, r.Registration)
	}
	return b, nil
}

func appendDirectRegistration(b []byte, v *DirectRegistration) []byte {
	b = binary.AppendUvarint(b, zig(v.Lease))
	b = binary.AppendUvarint(b, uint64(v.Home))
	return pdpb.AppendSpan(b, v.Keys)
}

func (d *decoder) directRegistration(participants []RegionID) *DirectRegistration {
	v := &DirectRegistration{Lease: d.Varint(), Home: RegionID(d.Uvarint()), Keys: d.Span()}
	if v.Lease == 0 || len(participants) != 2 || !slices.Contains(participants, v.Home) {
		d.Fail("direct registration of lease %x in regions %v with its record in %d", uint64(v.Lease), participants, v.Home)
	}
	return v
}

func appendDirectRevocation(b []byte, v *DirectRevocation) []byte {
	b = binary.AppendUvarint(b, v.Term)
	b = binary.AppendUvarint(b, uint64(v.Home))
	b = pdpb.AppendSpan(b, v.Keys)
	b = binary.AppendUvarint(b, uint64(len(v.Leases)))
	for _, l := range v.Leases {
		b = binary.AppendUvarint(b, zig(l.ID))
		b = binary.AppendUvarint(b, l.Grant)
	}
	return b
}

func (d *decoder) directRevocation(participants []RegionID) *DirectRevocation {
	v := &DirectRevocation{Term: d.Uvarint(), Home: RegionID(d.Uvarint()), Keys: d.Span()}
	for range d.Len(2) {
		v.Leases = append(v.Leases, LeaseLeft{ID: d.Varint(), Grant: d.Uvarint()})
	}
	if len(v.Leases) == 0 || slices.ContainsFunc(v.Leases, func(l LeaseLeft) bool { return l.ID == 0 }) {
		d.Fail("direct revocation of no lease")
	}
	if len(participants) != 2 || !slices.Contains(participants, v.Home) {
		d.Fail("direct revocation in regions %v with records in %d", participants, v.Home)
	}
	return v
}

// DecodeDirectRequest reverses EncodeDirectRequest. The result aliases data.
func DecodeDirectRequest(data []byte) (*DirectRequest, error) {
	d := newDecoder(data)
	version := d.Byte()
	if version != rpcV1 && version != directRevokes && version != directRegisters {
		d.Fail("direct request version %d", version)
	}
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
	switch version {
	case directRevokes:
		r.Revocation = d.directRevocation(r.Participants)
	case directRegisters:
		r.Registration = d.directRegistration(r.Participants)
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
