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
// If a full page and a turn cannot be had at once, a small page is read, so that small responses never
// queue behind large ones. A request that must wait usually drops that page and reads it again afterwards.
func (a *Account) Read(ctx context.Context, req *regionpb.ReadRequest, read ReadFunc) (*regionpb.ReadResponse, error) {
	if a == nil || req.CountOnly {
		return read(req)
	}
	if req.Gets {
		return a.readGets(req, read)
	}
	reserved := 2 * req.MaxBytes
	_, single := req.Span.Single()
	if single {
		reserved = 0
	}
	if reserved == 0 || !a.tryGrow(reserved, true) {
		if single || a.Bytes() <= max(SmallBytes, shortBytes(req)) {
			resp, cost, err := a.probe(ctx, req, read)
			if resp != nil || err != nil {
				return resp, err
			}
			reserved = max(reserved, cost)
		}
		if err := a.grow(ctx, reserved, !single); err != nil {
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

// readGets ends a response to gets where the free memory ends. The remaining gets then read alone, and only large ones wait.
func (a *Account) readGets(req *regionpb.ReadRequest, read ReadFunc) (*regionpb.ReadResponse, error) {
	resp, err := read(req)
	if err != nil {
		return nil, err
	}
	for i, kv := range resp.KVs {
		fits := a.TryGrow(Cost(kv))
		if !fits {
			resp.KVs, resp.More, resp.Resume = resp.KVs[:i], true, kv.Key
			break
		}
	}
	return resp, nil
}

// shortBytes is the page size of a read that has memory but no turn.
func shortBytes(req *regionpb.ReadRequest) int64 { return min(req.MaxBytes/2, 256<<10) }

// probe reads without a turn. It returns the page if the account has grown by it, and otherwise only its cost.
func (a *Account) probe(ctx context.Context, req *regionpb.ReadRequest, read ReadFunc) (*regionpb.ReadResponse, int64, error) {
	short := shortBytes(req)
	if _, single := req.Span.Single(); single || short <= probeBytes {
		return a.readAtMost(req, read, probeBytes, 0)
	}
	if !a.TryGrow(2 * short) {
		if resp, cost, err := a.readAtMost(req, read, probeBytes, 0); resp != nil || err != nil || a.flow == 0 {
			return resp, cost, err
		}
		// Memory may be free long before a turn is.
		if err := a.Grow(ctx, 2*short); err != nil {
			return nil, 0, err
		}
	}
	return a.readAtMost(req, read, short, 2*short)
}

// readAtMost is one attempt of probe. It uses up or gives back what has been reserved.
func (a *Account) readAtMost(req *regionpb.ReadRequest, read ReadFunc, pageBytes, reserved int64) (*regionpb.ReadResponse, int64, error) {
	if _, single := req.Span.Single(); !single && req.MaxBytes > pageBytes {
		req = new(*req)
		req.MaxBytes = pageBytes
	}
	resp, err := read(req)
	if err != nil {
		a.Shrink(reserved)
		return nil, 0, err
	}
	// A partial page is worth keeping for its count, which may have been expensive. So is a short page of a limited
	// read, which is a large part of its work.
	cost, valuable := Cost(resp.KVs...), req.WantCount || reserved > 0 && req.Limit > 0
	if (!resp.More || valuable && (reserved == 0 || a.Pool.roomy())) && a.TryGrow(cost-reserved) {
		a.Shrink(reserved - cost)
		return resp, cost, nil
	}
	a.Shrink(reserved)
	return nil, cost, nil
}
