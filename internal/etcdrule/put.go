package etcdrule

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// KeyState is a key without its revisions, which may not be assigned yet when a put is evaluated.
// The zero value is a key that does not exist.
type KeyState struct {
	Version, Lease int64
	Value          []byte
}

// PutNeedsKey reports whether a put fails if its key does not exist before the transaction.
func PutNeedsKey(r *pb.PutRequest) bool { return r.GetIgnoreValue() || r.GetIgnoreLease() }

// PutNeedsValue reports whether a put keeps or returns the previous value.
func PutNeedsValue(r *pb.PutRequest) bool { return r.GetPrevKv() || r.GetIgnoreValue() }

// Put returns the state of a key after a put, and the lease that the key is detached from, or 0.
func Put(r *pb.PutRequest, prev KeyState) (next KeyState, detach int64) {
	next = KeyState{Version: prev.Version + 1, Lease: r.GetLease(), Value: r.GetValue()}
	if r.GetIgnoreValue() {
		next.Value = prev.Value
	}
	if r.GetIgnoreLease() {
		next.Lease = prev.Lease
	}
	if next.Lease != prev.Lease {
		detach = prev.Lease
	}
	return next, detach
}
