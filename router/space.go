package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Space keeps deletions from filling a disk with tombstones (T11). All methods may be called from any goroutine.
type Space interface {
	// Short reports whether some member's disk may be nearly full. It must not block.
	Short() bool
	// Claim reserves space for an attempt, in place of its earlier claim. It fails with a *NoSpaceError if a store
	// has too little. Settle must follow in either case.
	Claim(ctx context.Context, attempt pdpb.AttemptID, needs SpaceNeeds) error
	// Settle reports the revision at which an attempt committed, or 0 if it never will. It must not block.
	Settle(attempt pdpb.AttemptID, needs SpaceNeeds, rev mvcc.Revision)
	// ExpiryPostponed reports that a lease could not expire.
	ExpiryPostponed(ctx context.Context, lease int64, cause *NoSpaceError)
}

// SpaceNeeds are the tombstones of a transaction, by the store that must write them.
type SpaceNeeds map[raftid.StoreID]SpaceNeed

// SpaceNeed is what one store must write.
type SpaceNeed struct {
	Keys, Bytes int64
	Regions     []pdpb.RegionID
}

// NoSpaceError refuses a deletion before it has changed anything.
type NoSpaceError struct {
	Store raftid.StoreID
	Need  SpaceNeed
	Room  int64 // bytes
}

// KeysThatFit leaves a margin, because free space and the length of keys vary.
func (e *NoSpaceError) KeysThatFit() int64 {
	return int64(float64(e.Room) / float64(e.Need.Bytes) * float64(e.Need.Keys) * 0.75)
}

func (e *NoSpaceError) Error() string {
	advice := "compact and defragment, or add disk space"
	if keys := e.KeysThatFit(); keys > 1 {
		advice = fmt.Sprintf("delete at most %d keys at a time, and compact and defragment after each batch, or add disk space", keys)
	}
	return fmt.Sprintf("member %x has too little disk space for the tombstones of %d keys; %s", uint64(e.Store), e.Need.Keys, advice)
}

const (
	// UnclaimedBytes of tombstones need no claim unless space is short. A disk's headroom holds them.
	UnclaimedBytes = 256 << 10
	// assumedKeyBytes is a generous length for keys whose lengths are not known.
	assumedKeyBytes = 1 << 10
)

// A deletion writes a version and an index record, and for a leased key also a detachment. Each has the key and
// recordBytes more.
const (
	unleasedRecords = 2
	leasedRecords   = 3
	recordBytes     = 26
)

// tombstoneBytes is the uncompressed size of a deletion.
func tombstoneBytes(keyBytes int, leased bool) int64 {
	if leased {
		return leasedRecords * int64(keyBytes+recordBytes)
	}
	return unleasedRecords * int64(keyBytes+recordBytes)
}

// mustClaim reports whether a write has to run as an attempt, because a region's leader would not check the disks.
func (r *Router) mustClaim(w *regionpb.WriteRequest) bool {
	if r.opts.Space == nil {
		return false
	}
	many := w.Lease != nil && w.Lease.Op == regionpb.LeaseRevoke || w.Lease == nil && deletesRange(w.Txn)
	return many && r.opts.Space.Short()
}

func deletesRange(req *pb.TxnRequest) bool {
	deletes := func(op *pb.RequestOp) bool {
		nested := op.GetRequestTxn()
		return len(op.GetRequestDeleteRange().GetRangeEnd()) > 0 || nested != nil && deletesRange(nested)
	}
	return slices.ContainsFunc(req.Success, deletes) || slices.ContainsFunc(req.Failure, deletes)
}

// claimSpace reserves space for the evaluated deletions on every replica's store. It reads the keys of bulk effects
// only if they do not fit at their bound, and might at their exact size.
func (a *attempt) claimSpace(ctx context.Context) error {
	space := a.r.opts.Space
	if space == nil {
		return nil
	}
	var total int64
	var bulk []*regionpb.Effect
	longest := assumedKeyBytes
	for _, w := range a.work {
		for i := range w.effects {
			f := &w.effects[i]
			if f.Delete {
				total += tombstoneBytes(len(f.Key), f.Detach != 0)
				longest = max(longest, len(f.Key))
			}
			if f.Range != nil {
				bulk = append(bulk, f)
			}
		}
	}
	if total == 0 || len(bulk) == 0 && total < UnclaimedBytes && !space.Short() {
		return nil
	}
	bounds, err := a.boundBulk(ctx, bulk)
	if err != nil {
		return err
	}
	err = a.claim(ctx, func(f *regionpb.Effect) (int64, error) {
		return cmp.Or(bounds[f], f.Range.Count*tombstoneBytes(longest, true)), nil
	})
	refusal, refused := errors.AsType[*NoSpaceError](err)
	if !refused || len(bounds) == len(bulk) && (len(bulk) == 0 || refusal.Need.Bytes/leasedRecords*unleasedRecords > refusal.Room) {
		return err
	}
	return a.r.at(ctx, false, nil, func(ctx context.Context, p point) error {
		return a.claim(ctx, func(f *regionpb.Effect) (int64, error) { return a.measureBulk(ctx, p, f) })
	})
}

// boundBulk returns the size of the effects' tombstones if all their keys are leased, from the lengths that replicas
// keep with their counts. It leaves out revocations, which delete only some keys of their spans, and effects whose
// replicas do not know the lengths.
func (a *attempt) boundBulk(ctx context.Context, effects []*regionpb.Effect) (map[*regionpb.Effect]int64, error) {
	effects = slices.DeleteFunc(slices.Clone(effects), func(f *regionpb.Effect) bool { return f.Detach != 0 })
	if len(effects) == 0 {
		return nil, nil
	}
	bounds := map[*regionpb.Effect]int64{}
	var mu sync.Mutex
	err := a.r.at(ctx, false, nil, func(ctx context.Context, p point) error {
		return inParallel(ctx, a.r.opts.CountWorkers, len(effects), func(ctx context.Context, i int) error {
			f := effects[i]
			n, measured, err := a.r.reader.measureSpan(ctx, p.view(0), mvcc.Span{Start: f.Key, End: f.Range.End}, withKeyBytes)
			if measured {
				mu.Lock()
				defer mu.Unlock()
				bounds[f] = leasedRecords * (n.KeyBytes + n.Keys*recordBytes)
			}
			return err
		})
	})
	return bounds, err
}

func (a *attempt) claim(ctx context.Context, bulkBytes func(*regionpb.Effect) (int64, error)) error {
	needs := SpaceNeeds{}
	for part, w := range a.work {
		var keys, bytes int64
		for i := range w.effects {
			switch f := &w.effects[i]; {
			case f.Range != nil:
				n, err := bulkBytes(f)
				if err != nil {
					return err
				}
				keys, bytes = keys+f.Range.Count, bytes+n
			case f.Delete:
				keys, bytes = keys+1, bytes+tombstoneBytes(len(f.Key), f.Detach != 0)
			}
		}
		if keys == 0 {
			continue
		}
		region := &a.parts[part].region
		for _, peer := range region.Peers {
			n := needs[peer.Store]
			needs[peer.Store] = SpaceNeed{n.Keys + keys, n.Bytes + bytes, append(n.Regions, region.ID)}
		}
	}
	a.claimed = needs
	return a.r.opts.Space.Claim(ctx, a.lockID, needs)
}

// measureBulk returns the size of a bulk effect's tombstones. Like countLocked, it reads the newest state.
func (a *attempt) measureBulk(ctx context.Context, p point, f *regionpb.Effect) (bytes int64, err error) {
	sel := selection{noValues: f.Detach == 0, lease: f.Detach}
	for s := a.r.reader.scan(p.view(0), sel, mvcc.Span{Start: f.Key, End: f.Range.End}); !s.done; {
		kvs, err := s.next(ctx, 0)
		if err != nil {
			return 0, err
		}
		for _, kv := range kvs {
			bytes += tombstoneBytes(len(kv.Key), f.Detach != 0 || kv.Lease != 0)
		}
	}
	return bytes, nil
}

// settleSpace ends the attempt's claim. One whose outcome is unknown is left to expire.
func (a *attempt) settleSpace(rev mvcc.Revision) {
	if a.claimed != nil {
		a.r.opts.Space.Settle(a.lockID, a.claimed, rev)
	}
}
