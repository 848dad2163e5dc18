package router

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// horizonSlots bounds the memory. Leases that share a slot wait for each other's keys.
const horizonSlots = 1024

// followedLeasesMax bounds the leases that LeaseAttachedAt tells from the others in their slot.
const followedLeasesMax = 64 << 10

// searchHorizon finds the oldest cut that a serializable search of lease keys must cover. It is safe for concurrent use.
type searchHorizon struct {
	splits atomic.Pointer[splitPoint]
	slots  [horizonSlots]horizonSlot

	mu sync.Mutex
	// followed has the revision of the last attached key by lease. It is nil until LeaseAttachedAt is called.
	followed *simplelru.LRU[int64, int64]
}

// splitPoint is a read point that was taken after the directory had a version, with these regions.
type splitPoint struct {
	version uint64
	regions []pdpb.Descriptor
	cut     pdpb.Cut
}

type horizonSlot struct {
	attached told // the last revision at which this router has attached a key
	// cut includes the revision resolved, which is raised after it.
	resolved, cut told
}

func (h *searchHorizon) slot(lease int64) *horizonSlot {
	const golden = 0x9e3779b97f4a7c15 // spreads ids that count up in any of their bytes
	return &h.slots[uint64(lease)*golden>>32%horizonSlots]
}

// noteWrite records the leases of a write that has succeeded, in any branch.
func (h *searchHorizon) noteWrite(txn *pb.TxnRequest, rev int64) {
	for op := range allOps(txn) {
		if lease := op.GetRequestPut().GetLease(); lease != 0 {
			h.noteAttached(lease, rev)
		}
	}
}

func (h *searchHorizon) noteAttached(lease, rev int64) {
	h.slot(lease).attached.raise(rev)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.followed == nil {
		return
	}
	if last, ok := h.followed.Peek(lease); ok {
		h.followed.Add(lease, max(last, rev))
	}
}

// LeaseAttachedAt returns a revision that includes the keys which this router has attached to a lease. After the first
// call for a lease, the keys of other leases do not raise it.
func (r *Router) LeaseAttachedAt(lease int64) mvcc.Revision {
	return r.leaseReads.horizon.attachedAt(lease)
}

func (h *searchHorizon) attachedAt(lease int64) mvcc.Revision {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.followed == nil {
		h.followed, _ = simplelru.NewLRU[int64, int64](followedLeasesMax, nil) // fails only for a size below one
	}
	rev, ok := h.followed.Get(lease)
	if !ok {
		rev = h.slot(lease).attached.rev.Load()
		h.followed.Add(lease, rev)
	}
	return mvcc.Revision(rev)
}

// cut returns one that includes a revision, the keys that the router has attached to some leases, and every known split.
func (h *searchHorizon) cut(ctx context.Context, r *Router, leases []int64, least mvcc.Revision) (pdpb.Cut, error) {
	cut, err := h.afterSplits(ctx, r)
	if err != nil {
		return 0, err
	}
	for _, lease := range leases {
		slot := h.slot(lease)
		if needed := max(int64(least), slot.attached.rev.Load()); needed > slot.resolved.rev.Load() {
			if err := r.oracle.WaitRevision(ctx, mvcc.Revision(needed)); err != nil {
				return 0, err
			}
			mark := r.oracle.Mark()
			slot.cut.raise(int64(mark.Cut))
			slot.resolved.raise(int64(mark.Rev))
		}
		cut = max(cut, pdpb.Cut(slot.cut.rev.Load()))
	}
	return cut, nil
}

// afterSplits takes a read point if the directory has new regions. Before a split, a record does not name the half that
// its region loses (L1). Moves need none.
func (h *searchHorizon) afterSplits(ctx context.Context, r *Router) (pdpb.Cut, error) {
	last, version := h.splits.Load(), r.oracle.RegionsVersion()
	if last != nil && version <= last.version {
		return last.cut, nil
	}
	next := &splitPoint{version: version, regions: r.oracle.Regions()}
	if last != nil && slices.EqualFunc(last.regions, next.regions, func(a, b pdpb.Descriptor) bool { return a.ID == b.ID }) {
		next.cut = last.cut
	} else {
		p, err := r.readPoint(ctx)
		if err != nil {
			return 0, err
		}
		next.cut = p.cut
	}
	h.splits.CompareAndSwap(last, next) // if another search was quicker, the next one looks again
	return next.cut, nil
}
