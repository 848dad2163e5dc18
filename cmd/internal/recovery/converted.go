package recovery

import (
	"context"
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

// replayCluster replays the survivors' logs, and returns the mode that the cluster last had. One that was created
// in single-group mode may have been converted (V3), with replicas on either side of that entry.
func replayCluster(ctx context.Context, survivors []*survivor, progress Progress) (h *history, mode pdpb.Mode, err error) {
	h = emptyHistory()
	if survivors[0].identity.Mode == pdpb.SingleGroup.String() {
		var entry *wal.Position
		switch entry, err = findConversion(survivors); {
		case err != nil:
		case entry != nil:
			h, err = replayToConversion(ctx, survivors, *entry)
		case slices.ContainsFunc(survivors, (*survivor).orderedByPD):
			err = ErrNoMetadata
		default:
			if h, err = replaySingle(ctx, survivors, progress); err == nil && !h.machine.Cluster().MultiGroup() {
				return h, pdpb.SingleGroup, nil
			}
		}
	}
	if err == nil {
		h, err = replayMulti(ctx, survivors, h, progress)
	}
	return h, pdpb.MultiGroup, err
}

func (s *survivor) orderedByPD() bool {
	return slices.ContainsFunc(s.positions, func(p region.Position) bool { return !region.HoldsMachine(&p) })
}

// findConversion returns the entry of the conversion if a member table proves it committed, else nil.
func findConversion(survivors []*survivor) (*wal.Position, error) {
	for _, s := range survivors {
		table := s.identity.Table
		if c := s.log.Group(raftid.PDGroup).Checkpoint(); c != nil && !table.MultiGroup() {
			m, err := pd.LoadMachine(c.Data)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", s.dir, err)
			}
			table = m.Cluster()
		}
		if table.MultiGroup() {
			return &wal.Position{Index: table.PD.StartIndex, Term: table.PD.StartTerm}, nil
		}
	}
	return nil, nil
}

// replayToConversion advances the replicas that still order their own log, and returns the newest of their machines.
func replayToConversion(ctx context.Context, survivors []*survivor, entry wal.Position) (*history, error) {
	h := emptyHistory()
	for _, s := range survivors {
		for i, p := range s.positions {
			if !region.HoldsMachine(&p) {
				continue
			}
			// A log without the conversion may end in entries that another leader replaced.
			var log region.StoredLog = committedLog{s.log.Group(raftid.FirstRegion)}
			for _, holder := range survivors {
				if l := holder.log.Group(raftid.FirstRegion); contains(l, entry) && contains(l, wal.Position{Index: p.Index, Term: p.Term}) {
					log = l
				}
			}
			reached, m, err := s.replayOwn(ctx, p, log)
			if err != nil {
				return nil, err
			}
			s.positions[i] = reached
			if m.Core().Mark().Cut >= h.machine.Core().Mark().Cut {
				h.machine = m
			}
		}
	}
	return h, nil
}

func contains(log *wal.GroupLog, p wal.Position) bool {
	term, ok := log.TermAt(p.Index)
	return ok && term == p.Term
}

// committedLog ends at the stored commit index.
type committedLog struct{ *wal.GroupLog }

func (l committedLog) LastIndex() uint64 { return min(l.GroupLog.LastIndex(), l.Hard().Commit) }
