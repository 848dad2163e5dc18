package repair

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
)

// A salvage that has no room for all intact replicas is postponed (Q5). The node runs on the damaged engine without
// its damaged replicas, until peers have proved enough copies or space is freed. It then calls Approve and restarts.

// inventory is the result of reading every replica of the damaged engine.
type inventory struct {
	intact      []intactReplica
	damaged     []pdpb.Descriptor
	engineBytes uint64
}

type intactReplica struct {
	span  mvcc.Span
	bytes uint64
}

// needs estimates the size of the intact replicas outside proved.
func (v *inventory) needs(proved []mvcc.Span) (total uint64) {
	proved = coalesce(proved)
	for _, r := range v.intact {
		if !covered(proved, r.span) {
			total += r.bytes
		}
	}
	return min(total, v.engineBytes)
}

// holds reports whether an intact replica overlaps span.
func (v *inventory) holds(span mvcc.Span) bool {
	return slices.ContainsFunc(v.intact, func(r intactReplica) bool { return !r.span.Intersect(span).Empty() })
}

// fitting returns the spans that must be left out so that the others fit into free bytes.
func (v *inventory) fitting(free uint64) (omitted []mvcc.Span) {
	for _, r := range v.intact {
		if need := withMargin(r.bytes); need <= free {
			free -= need
		} else {
			omitted = append(omitted, r.span)
		}
	}
	return omitted
}

func withMargin(bytes uint64) uint64 { return bytes + bytes/4 }

// coalesce sorts spans and joins adjacent ones, because a replica may have split since it was measured.
func coalesce(spans []mvcc.Span) (joined []mvcc.Span) {
	for _, s := range slices.SortedFunc(slices.Values(spans), func(a, b mvcc.Span) int { return bytes.Compare(a.Start, b.Start) }) {
		if last := len(joined) - 1; last >= 0 && joined[last].End != nil && bytes.Equal(joined[last].End, s.Start) {
			joined[last].End = s.End
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}

func covered(spans []mvcc.Span, span mvcc.Span) bool {
	return slices.ContainsFunc(spans, func(s mvcc.Span) bool { return s.Covers(span) })
}

// takeInventory reads all replicas. Intact only copies are not listed: no proof can replace them, so a salvage tries
// to copy them even into the headroom.
func (s *Store) takeInventory(ctx context.Context, old source) (v *inventory, err error) {
	v = &inventory{}
	if v.engineBytes, err = folderBytes(s.stateDir()); err != nil {
		return nil, err
	}
	v.damaged, err = s.eachReplica(ctx, old.replicas, func(p *regionpb.Position) error {
		size, err := old.measure(ctx, &p.Descriptor)
		if err == nil && !s.onlyCopy(&p.Descriptor) {
			v.intact = append(v.intact, intactReplica{p.Descriptor.Span, size})
		}
		return err
	})
	return v, err
}

// choose returns the intact replicas that the salvage leaves to the peers, unless it must be postponed.
func (s *Store) choose(v *inventory, free uint64) (omitted []mvcc.Span, postpone bool) {
	switch r := &s.record; {
	case withMargin(v.needs(nil)) <= free:
		return nil, false
	case r.Approved && v.needs(r.Proved) <= free: // without the margin, or the restart itself could void the approval
		return coalesce(r.Proved), false
	case r.Unusable:
		return v.fitting(free), false
	}
	return nil, true
}

// postpone prepares the damaged engine for use. If it does not open, the record says so afterwards.
func (s *Store) postpone(v *inventory) error {
	e, err := s.openEngine(s.stateDir(), true)
	if err == nil {
		// A damaged replica looks like a new one, which must not start from the data that is here.
		err = errors.Join(forbidBootstrap(e, nil), e.Close())
	}
	if isFull(err) {
		return err
	} else if err != nil {
		s.cfg.Logger.Error("the damaged state engine cannot be used", zap.Error(err))
		return s.MarkUnusable()
	}
	s.cfg.Logger.Warn("not enough disk space to copy intact replicas; keeping them in use until peers have proved their copies",
		zap.Int("intact", len(v.intact)), zap.Int("damaged", len(v.damaged)))
	s.postponed = v
	return s.update(func(r *Record) { r.Approved, r.Proved = false, nil })
}

// forbidBootstrap also writes those records of stored that belong to no replica.
func forbidBootstrap(e *engine.Engine, stored map[uint64][]byte) error {
	batch := e.NewBatch()
	defer batch.Close()
	for id, value := range stored {
		if !host.IsReplicaPosition(id) {
			if err := batch.SetPosition(id, value); err != nil {
				return err
			}
		}
	}
	if err := host.ForbidBootstrap(batch); err != nil {
		return err
	}
	return batch.Commit()
}

// Postponed reports whether the salvage waits for proofs or space.
func (s *Store) Postponed() bool { return s.postponed != nil }

// Damaged reports whether the engine in use has known damage.
func (s *Store) Damaged() bool { return s.Postponed() || len(s.Unrepairable) > 0 }

// Shortage returns the bytes that a postponed salvage lacks if it leaves the proved spans to the peers.
func (s *Store) Shortage(proved []mvcc.Span) (uint64, error) {
	free, err := s.cfg.FreeBytes()
	need := withMargin(s.postponed.needs(proved))
	return need - min(need, free), err
}

// Approve lets the next start salvage the engine without the proved spans.
func (s *Store) Approve(proved []mvcc.Span) error {
	return s.update(func(r *Record) { r.Approved, r.Proved = true, proved })
}

// MarkUnusable makes the next start salvage what fits. The other intact replicas stay in the quarantine.
func (s *Store) MarkUnusable() error { return s.update(func(r *Record) { r.Unusable = true }) }

// Withheld reports whether span overlaps a damaged replica of a postponed salvage. It can be neither replaced nor
// dropped, because both read it.
func (s *Store) Withheld(span mvcc.Span) bool {
	return s.Postponed() && slices.ContainsFunc(s.postponed.damaged, func(d pdpb.Descriptor) bool { return !d.Span.Intersect(span).Empty() })
}

// HideWithheld removes the positions of withheld replicas, so that they run without state.
func (s *Store) HideWithheld(positions map[uint64][]byte) {
	if s.Postponed() {
		maps.DeleteFunc(positions, func(id uint64, _ []byte) bool {
			return slices.ContainsFunc(s.postponed.damaged, func(d pdpb.Descriptor) bool { return uint64(d.ID) == id })
		})
	}
}
