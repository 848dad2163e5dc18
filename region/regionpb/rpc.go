package regionpb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const rpcV1 = 1

// writeV3: V1 did not tell leases of one id apart, V2 had no fence.
const writeV3 = 3

// WriteRequest asks a region's leader for a transaction. Every write is one.
type WriteRequest struct {
	Region RegionID
	Epoch  uint64
	// Cut: the leader evaluates only when it is complete through it. The gateway sets it, from a
	// fresh read point, when a range inside the transaction names a revision (C5); else 0.
	Cut pdpb.Cut
	// Fence is the one under which the request was permitted (F5).
	Fence pdpb.Fence
	// IfWrites: a transaction that would change nothing is refused with WritesNothing, and the sender reads
	// at a point: that needs no entry and no cut.
	IfWrites bool
	// Tokens are for leases that the region is to be registered for with this write.
	Tokens []LeaseToken
	// Lease is a command on a lease; then there is no Txn.
	Lease *LeaseCommand
	Txn   *pb.TxnRequest
}

const (
	writeTxn = iota
	writeTxnTokens
	writeLease
	writePut      // a transaction of one put and nothing else
	writeIfWrites // a transaction without tokens
)

// WriteRequestSize is about the length of the encoding of r, and more unless r has tokens or is a command on leases.
func WriteRequestSize(r *WriteRequest) int { return 2 + 4*binary.MaxVarintLen64 + proto.Size(r.Txn) }

// AppendWriteRequest appends the encoding of r to b.
func AppendWriteRequest(b []byte, r *WriteRequest) ([]byte, error) {
	b = append(b, writeV3)
	b = binary.AppendUvarint(b, uint64(r.Region))
	b = binary.AppendUvarint(b, r.Epoch)
	b = binary.AppendUvarint(b, uint64(r.Cut))
	b = binary.AppendUvarint(b, uint64(r.Fence+1)) // AnyFence takes one byte
	switch {
	case r.Lease != nil:
		return appendTokens(appendLeaseCommand(append(b, writeLease), r.Lease), r.Tokens), nil
	case len(r.Tokens) > 0:
		b = appendTokens(append(b, writeTxnTokens), r.Tokens)
	case r.IfWrites:
		b = append(b, writeIfWrites)
	default:
		if put := lonePut(r.Txn); put != nil {
			return proto.MarshalOptions{}.MarshalAppend(append(b, writePut), put)
		}
		b = append(b, writeTxn)
	}
	return proto.MarshalOptions{}.MarshalAppend(b, r.Txn)
}

// DecodeWriteRequest reads what AppendWriteRequest wrote. The result does not alias data.
func DecodeWriteRequest(data []byte) (*WriteRequest, error) {
	d := newDecoder(data)
	d.Version(writeV3)
	r := &WriteRequest{Region: RegionID(d.Uvarint()), Epoch: d.Uvarint(), Cut: pdpb.Cut(d.Uvarint()), Fence: pdpb.Fence(d.Uvarint()) - 1}
	switch d.Byte() {
	case writeTxn:
	case writeIfWrites:
		r.IfWrites = true
	case writeTxnTokens:
		r.Tokens = d.tokens()
	case writeLease:
		d = newDecoder(bytes.Clone(d.Rest())) // the command's span and keys alias it
		r.Lease = d.leaseCommand()
		r.Tokens = d.tokens()
		return r, d.Done()
	case writePut:
		w := NewPut(&pb.PutRequest{})
		w.Region, w.Epoch, w.Cut, w.Fence = r.Region, r.Epoch, r.Cut, r.Fence
		if err := proto.Unmarshal(d.Rest(), lonePut(w.Txn)); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		return w, d.Err()
	default:
		d.Fail("write")
	}
	if d.Err() != nil {
		return nil, d.Err()
	}
	r.Txn = &pb.TxnRequest{}
	if err := proto.Unmarshal(d.Rest(), r.Txn); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return r, nil
}

// AppendWriteResponse appends the answer to a write: resp, or err when it is not nil. An error
// that is no *Error travels as Stopped: only errors of a region cross the network here.
func AppendWriteResponse(b []byte, resp *pb.TxnResponse, err error) ([]byte, error) {
	b = append(b, rpcV1)
	if err != nil {
		return appendError(append(b, respFailed), err), nil
	}
	if isDonePut(resp) {
		return binary.AppendUvarint(append(b, respPut), uint64(resp.Header.Revision)), nil
	}
	return proto.MarshalOptions{}.MarshalAppend(append(b, respTxn), resp)
}

const (
	respTxn = iota
	respFailed
	respPut // as of NewPutResponse, with a revision
)

// DecodeWriteResponse reads what AppendWriteResponse wrote; an error of the region comes back as
// *Error, damage as ErrCorrupt.
func DecodeWriteResponse(data []byte) (*pb.TxnResponse, error) {
	d := newDecoder(data)
	d.Version(rpcV1)
	switch d.Byte() {
	case respTxn:
	case respFailed:
		return nil, d.error()
	case respPut:
		resp := donePut(int64(d.Uvarint()))
		return resp, d.Done()
	default:
		d.Fail("write response")
	}
	if d.Err() != nil {
		return nil, d.Err()
	}
	resp := &pb.TxnResponse{}
	if err := proto.Unmarshal(d.Rest(), resp); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return resp, nil
}

func appendError(b []byte, err error) []byte {
	var e *Error
	if !errors.As(err, &e) {
		e = &Error{Code: Stopped}
	}
	b = append(b, byte(e.Code))
	b = binary.AppendUvarint(b, uint64(e.Leader))
	if e.Code == LeaseNotRegistered {
		b = appendTokens(b, []LeaseToken{e.Token})
	}
	b = pdpb.AppendBool(b, e.Descriptor != nil)
	if e.Descriptor != nil {
		b = appendDescriptor(b, e.Descriptor)
	}
	if e.Code == LeaseSpread && e.Record != nil {
		b = pdpb.AppendBytes(b, e.Record.Append(nil))
	}
	return b
}

// error reads an Error, or says what is wrong with its bytes.
func (d *decoder) error() error {
	e := &Error{Code: Code(d.Byte()), Leader: raftid.StoreID(d.Uvarint())}
	if e.Code == 0 || int(e.Code) >= len(codeNames) {
		d.Fail("error code")
	}
	if e.Code == LeaseNotRegistered {
		if tokens := d.tokens(); len(tokens) == 1 {
			e.Token = tokens[0]
		} else {
			d.Fail("lease token")
		}
	}
	if d.Bool() {
		x := d.descriptor()
		e.Descriptor = &x
	}
	if e.Code == LeaseSpread && len(d.Rest()) > 0 {
		rec, err := DecodeLeaseRecord(bytes.Clone(d.Bytes()))
		if err != nil {
			d.Fail("record of a lease")
		}
		e.Record = rec
	}
	if err := d.Done(); err != nil {
		return err
	}
	return e
}

// readV2: V1 could not ask for several leases.
const readV2 = 2

const (
	readKeysOnly = 1 << iota
	readCountOnly
	readWantCount
	readFilters
	readKeys
	readLeases
	readAttached
	readNoValues
	readOf
	readKeyBytes
	readScan
	readGets
	readLast
)

// AppendReadRequest appends the encoding of r to b.
func AppendReadRequest(b []byte, r *ReadRequest) []byte {
	b = append(b, readV2)
	var flags uint64
	set := func(on bool, bit uint64) {
		if on {
			flags |= bit
		}
	}
	filters := r.MinMod != 0 || r.MaxMod != 0 || r.MinCreate != 0 || r.MaxCreate != 0
	set(r.KeysOnly, readKeysOnly)
	set(r.CountOnly, readCountOnly)
	set(r.WantCount, readWantCount)
	set(filters, readFilters)
	set(len(r.Keys) > 0, readKeys)
	set(r.NoValues, readNoValues)
	set(r.Leases, readLeases)
	set(r.Lease != 0, readAttached)
	set(len(r.Of) > 0, readOf)
	set(r.WantKeyBytes, readKeyBytes)
	set(r.WantScan, readScan)
	set(r.Gets, readGets)
	set(r.Last, readLast)
	b = binary.AppendUvarint(b, flags)
	b = binary.AppendUvarint(b, uint64(r.Region))
	b = binary.AppendUvarint(b, r.Epoch)
	b = binary.AppendUvarint(b, uint64(r.Cut))
	b = binary.AppendUvarint(b, zig(int64(r.Rev)))
	b = pdpb.AppendSpan(b, r.Span)
	b = binary.AppendUvarint(b, zig(r.Limit))
	b = binary.AppendUvarint(b, zig(r.MaxBytes))
	if filters {
		for _, v := range [...]mvcc.Revision{r.MinMod, r.MaxMod, r.MinCreate, r.MaxCreate} {
			b = binary.AppendUvarint(b, zig(int64(v)))
		}
	}
	if len(r.Keys) > 0 {
		b = binary.AppendUvarint(b, uint64(len(r.Keys)))
		for _, k := range r.Keys {
			b = pdpb.AppendBytes(b, k)
		}
	}
	if r.Lease != 0 {
		b = binary.AppendUvarint(b, zig(r.Lease))
	}
	if len(r.Of) > 0 {
		b = binary.AppendUvarint(b, uint64(len(r.Of)))
		for _, id := range r.Of {
			b = binary.AppendUvarint(b, zig(id))
		}
	}
	return b
}

// DecodeReadRequest reads what AppendReadRequest wrote; its span and keys alias data.
func DecodeReadRequest(data []byte) (*ReadRequest, error) {
	d := newDecoder(data)
	d.Version(readV2)
	flags := d.Uvarint()
	r := &ReadRequest{
		KeysOnly: flags&readKeysOnly != 0, CountOnly: flags&readCountOnly != 0, WantCount: flags&readWantCount != 0,
		Region: RegionID(d.Uvarint()), Epoch: d.Uvarint(), Cut: pdpb.Cut(d.Uvarint()), Rev: mvcc.Revision(d.Varint()),
		Span: d.Span(), Limit: d.Varint(), MaxBytes: d.Varint(),
	}
	if flags&readFilters != 0 {
		for _, v := range [...]*mvcc.Revision{&r.MinMod, &r.MaxMod, &r.MinCreate, &r.MaxCreate} {
			*v = mvcc.Revision(d.Varint())
		}
	}
	if flags&readKeys != 0 {
		if r.Keys = make([][]byte, d.Len(1)); len(r.Keys) == 0 {
			d.Fail("empty key list")
		}
		for i := range r.Keys {
			r.Keys[i] = d.Bytes()
		}
	}
	r.Leases, r.NoValues = flags&readLeases != 0, flags&readNoValues != 0
	r.WantKeyBytes, r.WantScan = flags&readKeyBytes != 0, flags&readScan != 0
	r.Gets, r.Last = flags&readGets != 0, flags&readLast != 0
	if flags&readAttached != 0 {
		if r.Lease = d.Varint(); r.Lease == 0 {
			d.Fail("lease")
		}
	}
	if flags&readOf != 0 {
		if r.Of = make([]int64, d.Len(1)); len(r.Of) == 0 {
			d.Fail("empty lease list")
		}
		for i := range r.Of {
			r.Of[i] = d.Varint()
		}
	}
	if err := d.Done(); err != nil {
		return nil, err
	}
	return r, nil
}

const (
	respMore = 1 << iota
	respLimitHit
	respMeasured // KeyBytes ends the response; only for a request that asks
	respScanned
)

// ReadResponseSize bounds the encoding of r from above.
func ReadResponseSize(r *ReadResponse) int {
	n := 64 + len(r.Resume)
	for _, kv := range r.KVs {
		n += len(kv.Key) + len(kv.Value) + 50
	}
	return n
}

// AppendReadResponse appends the answer to a read: r, or err when it is not nil.
func AppendReadResponse(b []byte, r *ReadResponse, err error) []byte {
	b = append(b, rpcV1)
	if err != nil {
		return appendError(append(b, 1), err)
	}
	var flags byte
	if r.More {
		flags |= respMore
	}
	if r.LimitHit {
		flags |= respLimitHit
	}
	if r.Measured {
		flags |= respMeasured
	}
	if r.Scanned {
		flags |= respScanned
	}
	b = append(b, 0, flags)
	b = binary.AppendUvarint(b, uint64(r.Rev))
	b = binary.AppendUvarint(b, uint64(r.Now))
	b = binary.AppendUvarint(b, uint64(r.Count))
	b = appendKVs(pdpb.AppendBytes(b, r.Resume), r.KVs)
	if r.Measured {
		b = binary.AppendUvarint(b, uint64(r.KeyBytes))
	}
	return b
}

func appendKVs(b []byte, kvs []*mvccpb.KeyValue) []byte {
	b = binary.AppendUvarint(b, uint64(len(kvs)))
	for _, kv := range kvs {
		b = pdpb.AppendBytes(b, kv.Key)
		b = pdpb.AppendBytes(b, kv.Value)
		b = binary.AppendUvarint(b, uint64(kv.CreateRevision))
		b = binary.AppendUvarint(b, uint64(kv.ModRevision))
		b = binary.AppendUvarint(b, uint64(kv.Version))
		b = binary.AppendUvarint(b, zig(kv.Lease))
	}
	return b
}

// DecodeReadResponse reads what AppendReadResponse wrote; keys and values alias data. An error
// of the region comes back as *Error, damage as ErrCorrupt.
func DecodeReadResponse(data []byte) (*ReadResponse, error) {
	d := newDecoder(data)
	d.Version(rpcV1)
	if failed := d.Bool(); d.Err() != nil {
		return nil, d.Err()
	} else if failed {
		return nil, d.error()
	}
	flags := d.Byte()
	r := &ReadResponse{
		More: flags&respMore != 0, LimitHit: flags&respLimitHit != 0, Scanned: flags&respScanned != 0,
		Rev: mvcc.Revision(d.Uvarint()), Now: mvcc.Revision(d.Uvarint()), Count: int64(d.Uvarint()), Resume: d.Bytes(), KVs: d.kvs(),
	}
	if flags&respMeasured != 0 {
		r.KeyBytes, r.Measured = int64(d.Uvarint()), true
	}
	if err := d.Done(); err != nil {
		return nil, err
	}
	return r, nil
}

func (d *decoder) kvs() []*mvccpb.KeyValue {
	n := d.Len(6)
	if n == 0 {
		return nil
	}
	block, kvs := make([]mvccpb.KeyValue, n), make([]*mvccpb.KeyValue, n)
	for i := range block {
		kv := &block[i]
		kv.Key, kv.Value = d.Bytes(), d.Bytes()
		kv.CreateRevision, kv.ModRevision, kv.Version = int64(d.Uvarint()), int64(d.Uvarint()), int64(d.Uvarint())
		kv.Lease = d.Varint()
		kvs[i] = kv
	}
	return kvs
}
