package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

const (
	// importBytes is the size of an entry, unless one revision is larger.
	importBytes = 1 << 20
	// recordsMax bounds the leases that one entry changes by themselves.
	recordsMax = 4096
	// unlistedTTL is given, in seconds, to a lease that a key names before the source has listed it.
	unlistedTTL = 60
	// unlisted stands for the TTL of such a lease, and unlistedGrant marks its record.
	unlisted, unlistedGrant = -1, 1
)

// errStopped says that the state no longer allows what a writer does.
var errStopped = errors.New("the standby no longer follows")

// writer turns the source's changes into imports, one at a time. It reads what it replaces from the applied state, so
// after any error it must be discarded. Its methods are safe for concurrent use.
type writer struct {
	replica Replica
	engine  mvcc.Reader
	store   store
	// allowed says in which states it may write.
	allowed func(*standbypb.State) bool

	revision   atomic.Int64 // applied
	leaseCount atomic.Int64

	mu     sync.Mutex
	leases map[int64]int64 // the TTLs in the records
	// retired has the records that cannot be renewed (L16).
	retired map[int64]bool
	// attached are the leases that got a key since forgetAttached. Any of them may be a new grant of a known id.
	attached map[int64]bool
}

// newWriter first commits an empty import. All earlier ones are then applied or void, so the state is stable.
func newWriter(ctx context.Context, cfg *Config, st store, allowed func(*standbypb.State) bool) (*writer, error) {
	w := &writer{replica: cfg.Replica(), engine: cfg.Engine, store: st, allowed: allowed, attached: map[int64]bool{}}
	if w.replica == nil {
		return nil, regionpb.ErrorOf(regionpb.NotLeader)
	}
	for {
		err := w.propose(ctx, &regionpb.Import{Base: w.replica.Applied().Revision})
		if err == nil {
			break
		} else if !errors.Is(err, region.ErrImportMisplaced) || cfg.Cluster.MultiGroup() {
			return nil, err
		}
	}
	local, err := localLeases(w.engine)
	w.leases, w.retired = local.TTL, local.Retired
	w.leaseCount.Store(int64(len(w.leases)))
	return w, err
}

func (w *writer) applied() mvcc.Revision { return mvcc.Revision(w.revision.Load()) }

// localLeases returns what the lease records say.
func localLeases(engine mvcc.Reader) (changes.Leases, error) {
	leases := changes.Leases{TTL: map[int64]int64{}, Retired: map[int64]bool{}}
	var invalid error
	err := engine.Records(mvcc.RecordLease, mvcc.Span{}, func(k mvcc.RecordKey, value []byte) bool {
		var rec *regionpb.LeaseRecord
		rec, invalid = regionpb.DecodeLeaseRecord(value)
		if invalid != nil {
			return false
		}
		leases.TTL[k.ID] = rec.TTL
		if rec.Grant == unlistedGrant {
			leases.TTL[k.ID] = unlisted
		}
		if rec.Retired() {
			leases.Retired[k.ID] = true
		}
		return true
	})
	return leases, errors.Join(err, invalid)
}

// listedOnly removes the leases whose TTL is not known.
func listedOnly(leases map[int64]int64) map[int64]int64 {
	maps.DeleteFunc(leases, func(_, ttl int64) bool { return ttl == unlisted })
	return leases
}

// propose commits an import under a fence whose state allows it (H3).
func (w *writer) propose(ctx context.Context, m *regionpb.Import) error {
	for {
		v, err := w.store.local()
		if err != nil {
			return err
		}
		if !w.allowed(v.state) {
			return errStopped
		}
		err = w.send(ctx, m, v.fence)
		var refusal *regionpb.Error
		switch {
		case err == nil:
			w.revision.Store(int64(m.Base) + int64(m.Count))
			return nil
		case !errors.As(err, &refusal):
			return err
		case refusal.Code == regionpb.TooLarge:
			return fmt.Errorf("%w: revision %d changes %d keys", errTooLarge, m.Base+mvcc.Revision(m.Count), len(m.Versions))
		case refusal.Code != regionpb.FenceRaised && refusal.Code != regionpb.VoidByFence:
			return err
		}
		if err := w.store.settings.WaitSettings(ctx, v.fence+1); err != nil {
			return err
		}
	}
}

var errTooLarge = errors.New("a revision of the source is too large for one log entry")

func (w *writer) send(ctx context.Context, m *regionpb.Import, fence pdpb.Fence) error {
	done := make(chan error, 1)
	w.replica.Write(&region.Write{Import: m, Fence: fence, Done: ctx.Done(), Reply: func(_ *pb.TxnResponse, err error) { done <- err }})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// write imports revisions, and advances to through. With sparse, there may be gaps between them.
func (w *writer) write(ctx context.Context, list []changes.Revision, through mvcc.Revision, sparse bool) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := &regionpb.Import{Base: w.applied(), Count: uint64(through - w.applied()), Sparse: sparse}
	if !sparse && int(m.Count) != len(list) {
		return fmt.Errorf("%d revisions do not lead from %d to %d", len(list), m.Base, through)
	}
	newest := make(map[string]*mvcc.Version, len(list))
	for _, r := range list {
		for i := range r.Versions {
			v := &r.Versions[i]
			before := newest[string(v.Key)]
			if before == nil {
				head, _, err := w.engine.Head(v.Key, mvcc.Latest)
				if err != nil {
					return err
				}
				before = &head
			}
			newest[string(v.Key)] = v
			imported := regionpb.ImportedVersion{Version: *v, WasLive: !before.Tombstone()}
			if before.Lease != v.Lease {
				imported.Detach, w.attached[v.Lease] = before.Lease, true
			}
			m.Versions = append(m.Versions, imported)
			if _, known := w.leases[v.Lease]; v.Lease != 0 && !known {
				m.Records = append(m.Records, w.setLease(v.Lease, unlisted, false)) // H8
			}
		}
	}
	return w.propose(ctx, m)
}

// forgetAttached removes from known the leases whose TTL must be read again.
func (w *writer) forgetAttached(known map[int64]int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id := range w.attached {
		delete(known, id)
	}
	w.attached = map[int64]bool{}
}

// setLease returns the effect that records a lease, or removes it for a TTL of zero.
func (w *writer) setLease(id, ttl int64, retired bool) regionpb.RecordEffect {
	effect := regionpb.RecordEffect{Key: regionpb.LeaseKey(id)}
	delete(w.retired, id)
	switch w.leases[id] = ttl; ttl {
	case 0:
		delete(w.leases, id)
	case unlisted:
		effect.Value = (&regionpb.LeaseRecord{Grant: unlistedGrant, TTL: unlistedTTL}).Append(nil)
	default:
		rec := regionpb.LeaseRecord{Grant: max(rand.Uint64(), unlistedGrant+1), TTL: ttl}
		if retired {
			rec.Retire()
			w.retired[id] = true
		}
		effect.Value = rec.Append(nil)
	}
	w.leaseCount.Store(int64(len(w.leases)))
	return effect
}

// setLeases makes the records those of a listing. A lease that is not listed stays for as long as it has keys (H8).
func (w *writer) setLeases(ctx context.Context, listed changes.Leases) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var records []regionpb.RecordEffect
	for id, ttl := range listed.TTL {
		retired, told := listed.Retired[id]
		if w.leases[id] != ttl || told && w.retired[id] != retired {
			records = append(records, w.setLease(id, ttl, retired))
		}
	}
	gone := map[int64]bool{}
	for id := range w.leases {
		if _, ok := listed.TTL[id]; !ok {
			gone[id] = true
		}
	}
	if err := w.engine.Attaching(slices.Sorted(maps.Keys(gone)), mvcc.Span{}, func(id int64) { delete(gone, id) }); err != nil {
		return err
	}
	for id := range gone {
		records = append(records, w.setLease(id, 0, false))
	}
	for part := range slices.Chunk(records, recordsMax) {
		if err := w.propose(ctx, &regionpb.Import{Base: w.applied(), Records: part}); err != nil {
			return err
		}
	}
	return nil
}

// retireLeases keeps all leases from being renewed after the promotion (L16).
func (w *writer) retireLeases(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var records []regionpb.RecordEffect
	var invalid error
	err := w.engine.Records(mvcc.RecordLease, mvcc.Span{}, func(k mvcc.RecordKey, value []byte) bool {
		var rec *regionpb.LeaseRecord
		rec, invalid = regionpb.DecodeLeaseRecord(value)
		if invalid == nil && !rec.Retired() {
			rec.Retire()
			records = append(records, regionpb.RecordEffect{Key: regionpb.LeaseKey(k.ID), Value: rec.Append(nil)})
		}
		return invalid == nil
	})
	if err := errors.Join(err, invalid); err != nil {
		return err
	}
	for part := range slices.Chunk(records, recordsMax) {
		err := w.propose(ctx, &regionpb.Import{Base: w.applied(), Records: part})
		if err != nil {
			return err
		}
	}
	return nil
}

// localCursor describes an applied revision.
func localCursor(ctx context.Context, engine mvcc.Reader, rev mvcc.Revision, floor func() mvcc.Revision) (changes.Cursor, error) {
	c := changes.Cursor{Revision: rev}
	err := engine.Events(ctx, rev, rev, mvcc.Span{}, func(v *mvcc.Version) error {
		c.Add(v)
		return nil
	})
	c.Compacted = rev <= floor()
	return c, err
}
