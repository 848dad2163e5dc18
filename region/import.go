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
func (ld *leader) proposeImport(h raftstore.Handle) bool {
	w := ld.queue[0]
	var refusal error
	switch {
	case w.abandoned():
		refusal = regionpb.ErrorOf(regionpb.Abandoned)
	case w.Fence < ld.fence():
		refusal = regionpb.ErrorOf(regionpb.FenceRaised)
	case !ld.inflight.empty():
		return false // only the applied revision is known, and applying calls Work again
	case !ld.log.OrdersItself() || w.Import.Base != ld.pos().Revision:
		refusal = ErrImportMisplaced
	case !w.Import.Valid():
		refusal = ErrImportInvalid
	case w.size > ld.lim.CommandBytesMax:
		refusal = regionpb.ErrorOf(regionpb.TooLarge)
	default:
		c := &command{reply: w.Reply}
		c.tmpl.resp = &pb.TxnResponse{}
		p := &proposal{index: h.LastIndex() + 1, term: ld.role.Term, cmds: []*command{c}, bytes: w.size}
		if !ld.propose(h, p, &regionpb.Entry{Term: p.term, Index: p.index, Fence: ld.fence(), Import: w.Import}) {
			return false
		}
	}
	ld.queue[0] = nil
	ld.queue = ld.queue[1:]
	ld.dequeued(1, w.size)
	if refusal != nil {
		w.Reply(nil, refusal)
	}
	return true
}

// applyImport writes an import that follows revision base.
func (a *applier) applyImport(batch mvcc.Batch, m *regionpb.Import, base mvcc.Revision) error {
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
		a.recent.forget(v.Key)
		if miscount := v.Miscount(v.WasLive); miscount != 0 {
			batch.AddKeys(miscount)
			a.counts.Invalidate(mvcc.Key(v.Key), v.Mod)
		} else {
			a.counts.Apply(&v.Version)
		}
		if !m.Sparse && a.cfg.Observer.Events != nil {
			a.events = append(a.events, v.Version)
		}
	}
	a.unannounced = a.unannounced || m.Sparse
	return a.putRecords(batch, m.Records)
}
