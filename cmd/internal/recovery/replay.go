package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/regionpb"
)

// ErrNoMetadata means that no survivor has the placement group's state. Recovering without it
// would turn authentication off, and nothing would show which replicas are complete.
var ErrNoMetadata = errors.New("no data directory holds the state of the placement group (regions, users and roles): include one that does, or restore a snapshot")

func logEnd(log *wal.GroupLog) wal.Position {
	term, _ := log.TermAt(log.LastIndex())
	return wal.Position{Index: log.LastIndex(), Term: term}
}

// compareEnds orders logs as a Raft election does. The highest contains all that the others know
// to be committed.
func compareEnds(a, b wal.Position) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// replayMulti brings every replica as far as the survivors' logs together allow. It extends base.
func replayMulti(ctx context.Context, survivors []*survivor, base *history, progress Progress) (*history, error) {
	h, err := combineHistories(ctx, survivors, base)
	if err != nil {
		return nil, err
	}
	for _, s := range survivors {
		for i := 0; i < len(s.positions); i++ { // splits and merges append
			if err := s.replay(ctx, i, h, survivors); err != nil {
				return nil, s.replayFailed(&s.positions[i].Descriptor, err)
			}
			progress("replaying "+s.dir, int64(i+1), int64(len(s.positions)))
			if merged, err := s.completeMerge(i, h); err != nil {
				return nil, err
			} else if merged {
				i -= 2
			}
		}
	}
	return h, nil
}

// replay advances the i-th replica. Other members' logs count too: a replica without state may
// hold entries that no surviving replica with state has (D4).
func (s *survivor) replay(ctx context.Context, i int, h *history, survivors []*survivor) error {
	id := s.positions[i].Descriptor.ID
	for turn, fruitless := 0, 0; fruitless < len(survivors); turn++ {
		from := s.positions[i]
		if _, more := h.items[id][from.Item+1]; !more {
			break
		}
		log := survivors[turn%len(survivors)].log.Group(id)
		reached, children, err := region.Replay{Engine: s.state, Position: from, Log: log, Items: h.items[id]}.Run(ctx)
		if err != nil {
			return err
		}
		if fruitless++; reached.Item > from.Item {
			fruitless = 1
		}
		s.positions[i] = reached
		for _, child := range children {
			exists := slices.ContainsFunc(s.positions, func(p region.Position) bool { return p.Descriptor.ID == child.Descriptor.ID })
			if !exists && !s.destroyed(&child.Descriptor) { // X3
				s.positions = append(s.positions, child)
			}
		}
	}
	return nil
}

// combineHistories collects the order from all logs.
//
// The stored commit index lags, so the last acknowledged writes are ordered by cuts that are not
// known to be committed. The most up-to-date log of pd is therefore taken to its end, as if its
// member had won an election, unless the regions have seen cuts that it does not have.
func combineHistories(ctx context.Context, survivors []*survivor, committed *history) (*history, error) {
	var positions []region.Position
	var best *wal.GroupLog
	for _, s := range survivors {
		if positions = append(positions, s.positions...); s.quarantined {
			continue
		}
		sealed := itemSet{}
		if err := errors.Join(s.collectSeals(ctx, sealed), committed.items.mergeCommitted(sealed)); err != nil {
			return nil, fmt.Errorf("%s: %w", s.dir, err)
		}
		log := s.log.Group(raftid.PDGroup)
		if log.Checkpoint() == nil && log.FirstIndex() > 1 {
			continue // waiting for its snapshot
		}
		h, err := readHistory(ctx, log, log.Hard().Commit)
		if err == nil {
			err = committed.items.mergeCommitted(h.items)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.dir, err)
		}
		if h.machine.Bootstrapped() && h.machine.Core().Mark().Cut >= committed.machine.Core().Mark().Cut {
			committed.machine = h.machine
		}
		if best == nil || compareEnds(logEnd(log), logEnd(best)) > 0 {
			best = log
		}
	}
	if best != nil {
		whole, err := readHistory(ctx, best, best.LastIndex())
		if err == nil {
			err = whole.settle(positions)
		}
		if err != nil {
			return nil, err
		}
		if whole.machine.Bootstrapped() && whole.explains(committed.machine.Core().Mark(), committed.items, positions) {
			committed.machine = whole.machine
			committed.items.merge(whole.items)
		}
	}
	if !committed.machine.Bootstrapped() {
		return nil, ErrNoMetadata
	}
	return committed, nil
}

// collectSeals adds the items that region logs hold. They are from committed cuts even where the
// entry is not committed (O1).
func (s *survivor) collectSeals(ctx context.Context, items itemSet) error {
	for _, id := range s.log.Groups() {
		if id == raftid.PDGroup {
			continue
		}
		log := s.log.Group(id)
		if err := eachEntry(ctx, log, log.FirstIndex(), log.LastIndex(), func(e *raftpb.Entry) error {
			if e.GetType() != raftpb.EntryNormal || len(e.GetData()) == 0 {
				return nil
			}
			summary, err := regionpb.Peek(e.GetData())
			if err == nil {
				items.add(summary.Seals...)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// replaySingle applies the most up-to-date log of a single-group cluster to its end, or to its
// conversion. The other survivors' replicas are dropped.
func replaySingle(ctx context.Context, survivors []*survivor, progress Progress) (*history, error) {
	var best *survivor
	var bestEnd wal.Position
	var replay region.Replay
	for _, s := range survivors {
		for _, p := range s.positions {
			for _, holder := range survivors {
				log, end := holder.log.Group(p.Descriptor.ID), wal.Position{Index: p.Index, Term: p.Term}
				if term, ok := log.TermAt(p.Index); ok && term == p.Term {
					end = logEnd(log)
				}
				if best == nil || compareEnds(end, bestEnd) > 0 {
					best, bestEnd, replay = s, end, region.Replay{Position: p, Log: log}
				}
			}
		}
		s.positions = nil
	}
	if best == nil {
		return nil, ErrNoMetadata
	}
	progress("replaying "+best.dir, 0, 1)
	reached, m, err := best.replayOwn(ctx, replay.Position, replay.Log)
	if err != nil {
		return nil, err
	}
	best.positions = []region.Position{reached}
	progress("replaying "+best.dir, 1, 1)
	h := emptyHistory()
	h.machine = m
	return h, nil
}

// replayOwn applies a log to a replica that orders its own entries.
func (s *survivor) replayOwn(ctx context.Context, from region.Position, log region.StoredLog) (reached region.Position, m *pd.Machine, err error) {
	single := pd.NewSingle(pd.SingleConfig{
		Bootstrap: s.singleBootstrap(from.Descriptor),
		OnChange:  func(changed *pd.Machine) { m = changed },
	})
	reached, _, err = region.Replay{Engine: s.state, Position: from, Log: log, Orderer: single, Meta: single}.Run(ctx)
	if err != nil {
		err = s.replayFailed(&from.Descriptor, err)
	}
	return reached, m, err
}

// singleBootstrap reconstructs the first state of a single-group cluster. It is needed when the
// engine has not been flushed since, in which case d is still the first descriptor.
func (s *survivor) singleBootstrap(d pdpb.Descriptor) *pd.Bootstrap {
	b := &pd.Bootstrap{
		ClusterID: s.identity.ClusterID, Mode: pdpb.SingleGroup, Stores: s.identity.Founders, Regions: []pdpb.Descriptor{d},
		Restored: s.restored.Restored, Settings: s.restored.Settings,
	}
	if len(b.Stores) == 0 { // written by a release that took them from its flags
		for _, p := range d.Peers {
			b.Stores = append(b.Stores, pdpb.Store{ID: p.Store})
		}
	}
	return b
}
