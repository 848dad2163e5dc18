package recovery

import (
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
)

// unbuiltSuccessors returns the state that the successors of an online recovery start from, for those that have
// ordered nothing. Their stores may have stopped before they built them, and a replica of the ended region is
// complete through no later revision by itself (M7).
func (h *history) unbuiltSuccessors(survivors []*survivor) (replicas []replica) {
	for _, d := range h.machine.Directory().Regions {
		if at, _ := h.machine.Core().Position(d.ID); d.Recovered.Source == 0 || at.Newest > 0 {
			continue
		}
		if d.Recovered.Source == pdpb.SourceNone {
			p := region.Recover(d, new(region.InitialPosition(d, order.FirstRevision)))
			replicas = append(replicas, replica{nil, d.Span, p.Floor, h.completeThrough(&p)})
			continue
		}
		for _, s := range survivors {
			if from := s.sourceOf(&d, h); from != nil {
				p := region.Recover(d, from)
				replicas = append(replicas, replica{s.state, d.Span, p.Floor, h.completeThrough(&p)})
			}
		}
	}
	return replicas
}

// sourceOf returns the replica from which the member would build a successor, or nil. Only the chosen member is known
// to have flushed what the operator was shown (U4).
func (s *survivor) sourceOf(d *pdpb.Descriptor, h *history) *region.Position {
	if _, chosen := d.PeerOn(s.identity.StoreID); !chosen || s.quarantined {
		return nil
	}
	for i := range s.positions {
		p := &s.positions[i]
		if _, listed := h.machine.Region(p.Descriptor.ID); listed || p.Descriptor.Epoch >= d.Epoch || !p.Descriptor.Span.Covers(d.Span) {
			continue
		}
		// A copy of the directory may be older than that flush.
		if _, behind := h.items[p.Descriptor.ID][p.Item+1]; !behind || d.Recovered.Source == pdpb.SourceBehind {
			return p
		}
	}
	return nil
}
