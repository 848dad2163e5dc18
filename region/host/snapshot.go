package host

import (
	"bytes"
	"fmt"

	"braid/mvcc"
	"braid/region"
)

// snapshots is the region.SnapshotBackend of one replica.
type snapshots struct{ r *Replica }

func (s snapshots) Pin() (region.PinnedState, error) { return s.r.host.cfg.Engine.Pin() }

func (s snapshots) Import(group uint64, span mvcc.Span) (region.StateImport, error) {
	imp, err := s.r.host.cfg.Engine.Import(group, span)
	if err != nil {
		return nil, err
	}
	return stateImport{imp, s.r, span}, nil
}

type stateImport struct {
	region.StateImport
	r    *Replica
	span mvcc.Span
}

// Install resets the replica's GC progress, because the snapshot may hold versions that this store had already
// collected (R3). The engine flushes first (D3), so the reset is durable before the new state is.
func (s stateImport) Install(position []byte) error {
	claim, release, err := s.r.hold()
	if err != nil {
		return err
	}
	defer release()
	// The replica has already refused snapshots of an older epoch or index.
	if !claim.Covers(s.span) {
		return fmt.Errorf("snapshot of %v exceeds the replica's span %v (X3)", s.span, claim)
	}
	if err := s.r.suspendGC(); err != nil {
		return err
	}
	defer s.r.resumeGC()
	return s.StateImport.Install(position)
}

// onInstalled is called by the group's owner when a snapshot has replaced the state.
func (r *Replica) onInstalled(p *region.Position) {
	r.host.applied.note(p)
	if f := r.observer.Installed; f != nil {
		f(p)
	}
	if s := r.host.cfg.Subscriber; r.initialized.CompareAndSwap(false, true) && s != nil {
		s.Register(r)
	}
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	if end := p.Descriptor.Span.End; !bytes.Equal(end, r.span.End) {
		// The snapshot skipped a split. The child, if it belongs here, needs a snapshot of its own.
		r.host.discardLocked(&discard{span: mvcc.Span{Start: end, End: r.span.End}, previous: r})
		r.span.End = end
	}
}
