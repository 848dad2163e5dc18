package regionpb

import (
	"encoding/binary"
	"errors"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// SplitRequest asks a region's leader to give the keys from Key on to a new region.
type SplitRequest struct {
	Region, Child RegionID
	Key           []byte
	Auto          bool // a policy chose the key
}

const splitRequestVersion = 1

// AppendSplitRequest encodes a request.
func AppendSplitRequest(b []byte, q *SplitRequest) []byte {
	b = binary.AppendUvarint(append(b, splitRequestVersion), uint64(q.Region))
	return pdpb.AppendSplitKey(binary.AppendUvarint(b, uint64(q.Child)), q.Key, q.Auto)
}

// DecodeSplitRequest decodes a request. The result does not alias b.
func DecodeSplitRequest(b []byte) (*SplitRequest, error) {
	d := pdpb.NewDec(b)
	d.Version(splitRequestVersion)
	q := &SplitRequest{Region: RegionID(d.Uvarint()), Child: RegionID(d.Uvarint())}
	q.Key, q.Auto = d.SplitKey()
	return q, d.Done()
}

// AppendSplitResponse encodes success as nothing and an *Error as its code and leader hint. It
// returns any other err.
func AppendSplitResponse(b []byte, err error) ([]byte, error) {
	if re, ok := errors.AsType[*Error](err); ok {
		return binary.AppendUvarint(append(b, byte(re.Code)), uint64(re.Leader)), nil
	}
	return b, err
}

// DecodeSplitResponse returns the outcome of a split.
func DecodeSplitResponse(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	d := pdpb.NewDec(b)
	re := &Error{Code: Code(d.Byte()), Leader: raftid.StoreID(d.Uvarint())}
	if err := d.Done(); err != nil {
		return err
	}
	return re
}
