package budget

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/region/regionpb"
)

const (
	// keyOverheadBytes covers a KeyValue, the pointers to it and its encoded numbers.
	keyOverheadBytes = 160
	// probeBytes is the page size of a read that has no reservation.
	probeBytes = 16 << 10
)

// Cost is the peak memory of key-values in a response: they exist twice while it is encoded.
func Cost(kvs ...*mvccpb.KeyValue) (bytes int64) {
	for _, kv := range kvs {
		bytes += 2*int64(len(kv.Key)+len(kv.Value)) + keyOverheadBytes
	}
	return bytes
}

// ReadFunc reads one page of a region.
type ReadFunc func(*regionpb.ReadRequest) (*regionpb.ReadResponse, error)

// Read reads a page and grows the account by its Cost.
//
// If a full page cannot be reserved at once, a small one is read, so that small responses never
// queue behind large ones. A request that must wait drops that page and reads again afterwards.
func (a *Account) Read(ctx context.Context, req *regionpb.ReadRequest, read ReadFunc) (*regionpb.ReadResponse, error) {
	if a == nil || req.CountOnly {
		return read(req)
	}
	reserved := 2 * req.MaxBytes
	_, single := req.Span.Single()
	if single {
		reserved = 0
	}
	if reserved == 0 || !a.TryGrow(reserved) {
		if single || a.Bytes() <= SmallBytes {
			probe := req
			if !single && req.MaxBytes > probeBytes {
				probe = new(*req)
				probe.MaxBytes = probeBytes
			}
			resp, err := read(probe)
			if err != nil {
				return nil, err
			}
			// A partial page is worth keeping only for its count, which may have been expensive.
			cost := Cost(resp.KVs...)
			if (!resp.More || req.WantCount) && a.TryGrow(cost) {
				return resp, nil
			}
			reserved = max(reserved, cost)
		}
		if err := a.Grow(ctx, reserved); err != nil {
			return nil, err
		}
	}
	resp, err := read(req)
	if err == nil {
		cost := Cost(resp.KVs...)
		if err = a.Grow(ctx, cost-reserved); err == nil {
			a.Shrink(reserved - cost)
			return resp, nil
		}
	}
	a.Shrink(reserved)
	return nil, err
}
