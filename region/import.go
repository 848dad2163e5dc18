package region

import (
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/raftstore"
	"braid/region/regionpb"
)

// An import bypasses evaluation and the overlay. That is sound only while nothing else writes, so its sender must hold
// a fence under which clients are refused (H3).

// ErrImportMisplaced says that an import was not executed, because it would not have followed its base revision.
var ErrImportMisplaced = errors.New("region: the import does not follow the current revision")

// ErrImportInvalid says that an import breaks the invariants of regionpb.Import.
var ErrImportInvalid = errors.New("region: invalid import")

// proposeImport proposes the first write of the queue, which is an import, in an entry of its own. It returns false
// when nothing could be proposed now.
func (r *Replica) proposeImport(h raftstore.Handle) bool {
	w := r.queue[0]
	var refusal error
	switch {
	case w.abandoned():
		refusal = regionpb.ErrorOf(regionpb.Abandoned)
	case w.Fence < r.fence:
		refusal = regionpb.ErrorOf(regionpb.FenceRaised)
	case !r.inflight.empty():
		return false // only the applied revision is known, and applying calls Work again
	case !r.in.own || w.Import.Base != r.pos.Revision:
		refusal = ErrImportMisplaced
	case !w.Import.Valid():
		refusal = ErrImportInvalid
	case w.size > r.lim.CommandBytesMax:
		refusal = regionpb.ErrorOf(regionpb.TooLarge)
	default:
		c := &command{reply: w.Reply}
		c.tmpl.resp = &pb.TxnResponse{}
		p := &proposal{index: h.LastIndex() + 1, term: r.role.Term, cmds: []*command{c}, bytes: w.size}
		if !r.propose(h, p, &regionpb.Entry{Term: p.term, Index: p.index, Fence: r.fence, Import: w.Import}) {
			return false
		}
	}
	r.queue[0] = nil
	r.queue = r.queue[1:]
	r.leftQueue(1, w.size)
	if refusal != nil {
		w.Reply(nil, refusal)
	}
	return true
}

// applyImport writes an import that follows revision base.
func (r *Replica) applyImport(batch mvcc.Batch, m *regionpb.Import, base mvcc.Revision) error {
	if m.Base != base {
		return fmt.Errorf("%w: an import after revision %d was ordered after %d", ErrDiverged, m.Base, base)
	}
	for i := range m.Versions {
		v := &m.Versions[i]
		err := batch.Put(&v.Version)
		if err == nil && v.Detach != 0 {
			err = batch.Detach(v.Detach, v.Key)
		}
		if err != nil {
			return fmt.Errorf("importing revision %d: %w", v.Mod, err)
		}
		r.ev.recent.forget(v.Key)
		if miscount := v.Miscount(v.WasLive); miscount != 0 {
			if counter, ok := batch.(mvcc.KeyCounter); ok {
				counter.AddKeys(miscount)
			}
			r.counts.Invalidate(mvcc.Key(v.Key), v.Mod)
		} else {
			r.counts.Apply(&v.Version)
		}
		if !m.Sparse && r.cfg.Observer.Events != nil {
			r.events = append(r.events, v.Version)
		}
	}
	r.unannounced = r.unannounced || m.Sparse
	return r.putRecords(batch, m.Records)
}
