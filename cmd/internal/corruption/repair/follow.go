package repair

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// stuckSteps is how many steps without progress raise the alarm. It leaves time for a peer to restart.
const stuckSteps = 30

// Peers obtains proofs of other stores' copies, as integrity.Checker does.
type Peers interface {
	Prove(context.Context, *pdpb.Descriptor) raftid.StoreID
	Release(ctx context.Context, regions []pdpb.Descriptor, provers map[pdpb.RegionID]raftid.StoreID, drop func() error) (void []pdpb.RegionID, err error)
}

// Follower completes a repair on a running node. It belongs to one goroutine.
type Follower struct {
	Store *Store
	Peers Peers

	provers map[pdpb.RegionID]raftid.StoreID // for a postponed salvage
	blocker pdpb.RegionID                    // had no proof when the quarantine was last checked
	best    int                              // the most regions that were ever settled
	idle    int                              // steps since that rose
}

// Step is what the node must do next.
type Step struct {
	// Restart is set once the next start can salvage.
	Restart bool
	// Stuck is a region that has long held up the repair, and Advice what the operator can do.
	Stuck  *pdpb.Descriptor
	Advice string
	// Disarm is set if the alarm for an earlier Stuck no longer has a cause.
	Disarm bool
}

// Pending reports whether the repair is incomplete.
func (f *Follower) Pending() bool {
	r := f.Store.Record()
	return f.Store.Damaged() || len(r.Quarantined) > 0 || r.Alarmed
}

// Step advances the repair. regions is the directory, and hasState reports whether a local replica has state for all of a region.
func (f *Follower) Step(ctx context.Context, regions []pdpb.Descriptor, hasState func(*pdpb.Descriptor) bool) (step Step, err error) {
	s := f.Store
	if len(s.Unrepairable) > 0 || len(regions) == 0 {
		return Step{}, nil
	}
	var w wait
	if len(s.Record().Quarantined) > 0 {
		w, err = f.freeQuarantine(ctx, regions, hasState)
	}
	if s.Postponed() && err == nil {
		w, step.Restart, err = f.approveSalvage(ctx, regions, hasState)
	}
	if f.idle++; w.region == nil || w.settled > f.best {
		f.best, f.idle = w.settled, 0
	}
	switch alarmed := s.Record().Alarmed; {
	case err != nil || step.Restart:
	case f.idle >= stuckSteps:
		step.Stuck, step.Advice = w.region, fmt.Sprintf("free %s on the disk of %s, or start a member that has an intact copy of region %d",
			humanize.IBytes(w.shortage), s.cfg.Dir, w.region.ID)
		if !alarmed {
			err = s.SetAlarmed(true)
		}
	default:
		step.Disarm = alarmed && w.region == nil && !s.Postponed()
	}
	return step, err
}

// wait says why a repair cannot proceed. The zero value means that it needs nothing but time.
type wait struct {
	region   *pdpb.Descriptor // has no proof
	shortage uint64           // bytes that would make the proof unnecessary
	settled  int
}

func (f *Follower) local(d *pdpb.Descriptor) bool {
	_, ok := d.PeerOn(f.Store.cfg.Self)
	return ok
}

// freeQuarantine deletes the quarantine once every region in it has another copy (Q4). A rebuilt local replica is one.
// A peer's copy counts if the quarantine takes the space for that, or the region has left this store.
func (f *Follower) freeQuarantine(ctx context.Context, regions []pdpb.Descriptor, hasState func(*pdpb.Descriptor) bool) (wait, error) {
	s, record := f.Store, f.Store.Record()
	shortage, err := s.RebuildShortage()
	if err != nil {
		return wait{}, err
	}
	var open []*pdpb.Descriptor
	for i := range regions {
		switch d := &regions[i]; {
		case hasState(d), !f.local(d) && !record.Lacks(d.Span):
		case f.local(d) && shortage == 0:
			return wait{}, nil
		case d.ID == f.blocker: // first, so that a failing pass reads nothing else
			open = slices.Insert(open, 0, d)
		default:
			open = append(open, d)
		}
	}
	// Proofs of an earlier pass do not count: the peer may have lost its copy since.
	for _, d := range open {
		if f.Peers.Prove(ctx, d) != 0 {
			continue
		}
		if f.blocker = d.ID; shortage == 0 {
			return wait{}, nil
		}
		return wait{d, shortage, len(regions) - len(open)}, nil
	}
	if err := s.DeleteQuarantine(); err != nil {
		return wait{}, fmt.Errorf("failed to delete the quarantined state engine: %w", err)
	}
	s.cfg.Logger.Info("every region has an intact copy; deleted the quarantined state engine")
	return wait{}, nil
}

// approveSalvage ends a postponement once the replicas without a proof fit (Q5).
func (f *Follower) approveSalvage(ctx context.Context, regions []pdpb.Descriptor, hasState func(*pdpb.Descriptor) bool) (w wait, approved bool, err error) {
	s := f.Store
	all, err := s.Shortage(nil)
	if err != nil {
		return w, false, err
	} else if all == 0 {
		return w, true, s.Approve(nil)
	}
	if f.provers == nil {
		f.provers = map[pdpb.RegionID]raftid.StoreID{}
	}
	var proved []pdpb.Descriptor
	var spans []mvcc.Span
	var lost *pdpb.Descriptor
	for i := range regions {
		d := &regions[i]
		if !f.local(d) && !s.postponed.holds(d.Span) {
			continue
		}
		if f.provers[d.ID] == 0 {
			f.provers[d.ID] = f.Peers.Prove(ctx, d)
		}
		switch {
		case f.provers[d.ID] != 0:
			proved, spans = append(proved, *d), append(spans, d.Span)
		case f.local(d) && !hasState(d):
			lost = d
		default:
			w.region = d
		}
	}
	w.settled = len(proved)
	if lost != nil { // the quarantine could not be deleted, so nothing would be rebuilt
		return wait{lost, all, w.settled}, false, nil
	}
	if w.shortage, err = s.Shortage(spans); err != nil || w.shortage > 0 {
		return w, false, err
	}
	void, err := f.Peers.Release(ctx, proved, f.provers, func() error { return s.Approve(spans) })
	for _, id := range void {
		delete(f.provers, id)
	}
	if i := slices.IndexFunc(proved, func(d pdpb.Descriptor) bool { return slices.Contains(void, d.ID) }); i >= 0 {
		return wait{&proved[i], all, w.settled}, false, err
	}
	return wait{}, err == nil, err
}
