package host

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/region/load"
	"braid/region/regionpb"
)

// KeyTap is told of each access to a single key, and of a large put as often as it counts in the replica's load.
// It is called concurrently, and must not block or keep the key.
type KeyTap func(kind load.Kind, key []byte)

// TapKeys passes the keys of requests to tap until stop is called. A host has one tap at a time.
func (h *Host) TapKeys(tap KeyTap) (stop func()) {
	h.tap.Store(&tap)
	return func() { h.tap.CompareAndSwap(&tap, nil) }
}

// Traffic returns the load that the replica has served since it was created.
func (r *Replica) Traffic() [load.NumKinds]uint64 { return r.meter.Totals() }

func (h *Host) tapWrite(txn *pb.TxnRequest) {
	tap := h.tap.Load()
	if tap == nil {
		return
	}
	for _, op := range txn.GetSuccess() {
		if put := op.GetRequestPut(); put != nil {
			for range 1 + len(put.Value)/regionpb.BytesPerUnit {
				(*tap)(load.Write, put.Key)
			}
		} else if del := op.GetRequestDeleteRange(); del != nil && len(del.RangeEnd) == 0 {
			(*tap)(load.Write, del.Key)
		}
	}
}

func (h *Host) tapRead(span mvcc.Span, keys [][]byte) {
	tap := h.tap.Load()
	if tap == nil {
		return
	}
	for _, key := range keys {
		(*tap)(load.Read, key)
	}
	if key, single := span.Single(); single && len(keys) == 0 {
		(*tap)(load.Read, key)
	}
}
