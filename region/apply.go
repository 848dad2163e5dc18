package region

import (
	"bytes"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// applied follows a batch that has become visible. It tells the leader, the observer, readers and clients, in that order.
func (a *applier) applied(h raftstore.Handle) {
	lost := a.listener.batchVisible(a.pos.Index, a.pos.Term)
	a.mark.Rev = max(a.mark.Rev, a.pos.Revision)
	a.mark.Cut = max(a.mark.Cut, a.pos.Cut)
	a.raiseFence(a.pos.Fence)
	for _, p := range lost {
		a.answerAll(p, regionpb.NotLeader) // certainly not executed (E6)
	}
	if f := a.cfg.Observer.Events; f != nil {
		f(a.events, a.mark.Rev)
		a.events = nil
	}
	if f := a.cfg.Observer.LeasesSplit; f != nil && a.born != nil {
		f(a.born.Descriptor.Span)
	}
	if len(a.leaseChanges) > 0 {
		a.cfg.Observer.Leases(a.leaseChanges)
		a.leaseChanges = a.leaseChanges[:0]
	}
	if born := a.born; born != nil {
		a.born = nil
		a.resetCounts()
		if f := a.cfg.Observer.Split; f != nil {
			f(born)
		}
	}
	a.publishApplied()
	if f := a.cfg.Observer.Position; f != nil {
		f(&a.pos)
	}
	a.entry.Clear()
	a.version = mvcc.Version{}
	if replies := a.replies; replies != nil {
		a.replies = nil
		if h != nil {
			h.Later(replies)
		} else {
			replies.Run()
		}
	}
}

// reply queues a response, which is sent once the batch is visible.
func (a *applier) reply(x answer) {
	if a.replies == nil {
		a.replies = answersPool.Get().(*answers)
	}
	*a.replies = append(*a.replies, x)
}

// eventsAheadMax bounds the room that is made for an item's events before they are known.
const eventsAheadMax = 16 << 10

// writePosition puts the position into batch and commits it.
func (a *applier) writePosition(batch mvcc.Batch) error {
	// During a sweep the orderer is one item ahead of the position.
	if a.in.own && a.sweep == nil && a.cfg.Meta != nil {
		a.pos.Meta = a.cfg.Meta.AppendState(nil)
	}
	a.posBytes = a.pos.Append(a.posBytes[:0])
	if err := batch.SetPosition(uint64(a.id), a.posBytes); err != nil {
		return fmt.Errorf("writing the position: %w", err)
	}
	if err := batch.Commit(); err != nil {
		return fmt.Errorf("applying: %w", err)
	}
	a.recent.publish()
	return nil
}

func resolves(entries []entryInfo) bool {
	for i := range entries {
		if entries[i].resolves {
			return true
		}
	}
	return false
}

// applyItem numbers the entries of an item and puts their effects into the batch (O3).
func (a *applier) applyItem(h raftstore.Handle, batch mvcc.Batch, it *pdpb.Item, entries []entryInfo) error {
	clear(a.creates)
	if resolves(entries) && a.creates == nil {
		a.creates = map[string]mvcc.Revision{}
	}
	track := resolves(entries)
	rev := it.Base
	if a.cfg.Observer.Events != nil {
		a.events = slices.Grow(a.events, int(min(it.Count, eventsAheadMax))) // most commands have one event; an import may have none
	}
	for i := range entries {
		info := &entries[i]
		p, passed := a.listener.takeProposal(info.index)
		for _, q := range passed {
			a.answerAll(q, regionpb.NotLeader)
		}
		if p != nil && p.term != info.term {
			a.answerAll(p, regionpb.NotLeader)
			p = nil
		}
		if info.silent {
			continue
		}
		if info.peers != nil {
			if err := a.applyPeers(info); err != nil {
				return err
			}
			if f := a.cfg.Observer.Reconfigured; f != nil {
				f(info.index, it)
			}
			continue
		}
		data, err := a.payload(h, info)
		if err != nil {
			return err
		}
		if info.meta {
			if err := a.applyMeta(info, data, p); err != nil {
				return err
			}
			continue
		}
		if err := regionpb.DecodeEntry(data, &a.entry); err != nil {
			return fmt.Errorf("entry %d: %w", info.index, err)
		}
		void := info.void || info.fence < it.Fence
		if f := a.cfg.Observer.Applied; f != nil {
			f(info.index, info.term, it, &a.entry, rev, void)
		}
		if void {
			if p != nil {
				a.answerAll(p, regionpb.VoidByFence)
			}
			continue
		}
		a.counters.applied += uint64(len(a.entry.Commands))
		if m := a.entry.Import; m != nil {
			if err := a.applyImport(batch, m, rev); err != nil {
				return err
			}
			if rev += mvcc.Revision(m.Count); p != nil {
				a.reply(p.cmds[0].settle(rev))
			}
			a.entry.Import = nil
			continue
		}
		if err := a.applyPrepares(&a.entry, p); err != nil {
			return err
		}
		if s := a.entry.Split; s != nil {
			if err := a.applySplit(batch, it, info.index, info.term, s); err != nil {
				return err
			}
			if p != nil {
				a.reply(answer{split: p.split})
			}
		}
		if p != nil && len(p.cmds) != len(a.entry.Commands) {
			return fmt.Errorf("%w: entry %d has %d commands, %d were proposed", ErrDiverged, info.index, len(a.entry.Commands), len(p.cmds))
		}
		for c := range a.entry.Commands {
			if p != nil {
				a.reply(p.cmds[c].settle(rev))
			}
			if err := a.putRecords(batch, a.entry.Commands[c].Records); err != nil {
				return err
			}
			effects := a.entry.Commands[c].Effects
			if len(effects) == 0 {
				continue
			}
			rev++
			if err := a.putEffects(batch, effects, nil, rev, track); err != nil {
				return err
			}
		}
	}
	a.counters.writes += uint64(rev - it.Base)
	if rev != it.Base+mvcc.Revision(it.Count) {
		return fmt.Errorf("%w: item %d gives %d revisions, its entries took %d", ErrDiverged, it.N, it.Count, rev-it.Base)
	}
	return a.applyDecisions(batch, it)
}

// putEffects writes one command's effects as the events of rev. subs are their positions among the revision's
// events, or nil if the revision has no others (R1). With track, it remembers create revisions for resolveCreate.
func (a *applier) putEffects(batch mvcc.Batch, effects []regionpb.Effect, subs []int64, rev mvcc.Revision, track bool) error {
	var lastOf map[string]int
	if a.cfg.Observer.Events != nil {
		a.events = slices.Grow(a.events, len(effects))
		lastOf = lastEffects(effects)
	}
	for i := range effects {
		f := &effects[i]
		if f.Bulk() {
			continue // the sweep wrote it
		}
		v := &a.version
		*v = mvcc.Version{Key: f.Key, Mod: rev, Sub: int64(i)}
		if subs != nil {
			v.Sub = subs[i]
		}
		if !f.Delete {
			v.Version, v.Lease, v.Value = f.Version, f.Lease, f.Value
			switch f.CreateKind {
			case regionpb.CreateNew:
				v.Create = rev
			case regionpb.CreateKnown:
				v.Create = f.Create
			case regionpb.CreateResolve:
				create, err := a.resolveCreate(f)
				if err != nil {
					return err
				}
				v.Create = create
			}
			if track {
				a.creates[string(f.Key)] = v.Create
			}
		}
		if err := batch.Put(v); err != nil {
			return fmt.Errorf("applying revision %d: %w", rev, err)
		}
		a.counts.Apply(v)
		if f.Delete && f.Detach != 0 {
			a.recent.forget(f.Key) // keys that end with their leases are seldom written again
		} else {
			a.recent.stage(v)
		}
		if f.Detach != 0 {
			if err := batch.Detach(f.Detach, f.Key); err != nil {
				return fmt.Errorf("applying revision %d: %w", rev, err)
			}
		}
		if a.cfg.Observer.Events != nil && (lastOf == nil || lastOf[string(f.Key)] == i) {
			a.events = append(a.events, *v)
		}
	}
	return nil
}

// lastEffects returns the position of each key's last effect, or nil if no key can have two. History keeps only a key's
// last version in a revision, and live watchers must get the same events (I3). Validation lets a key be written twice
// only if one nested transaction puts it and a later one deletes it.
func lastEffects(effects []regionpb.Effect) map[string]int {
	put := slices.IndexFunc(effects, func(f regionpb.Effect) bool { return !f.Delete })
	if put < 0 || !slices.ContainsFunc(effects[put:], func(f regionpb.Effect) bool { return f.Delete }) {
		return nil
	}
	last := make(map[string]int, len(effects))
	for i := range effects {
		last[string(effects[i].Key)] = i
	}
	return last
}

// resolveCreate finds the create revision of a key whose creator was pending at evaluation: it is
// the newest version's, in this item or in the engine (C8).
func (a *applier) resolveCreate(f *regionpb.Effect) (mvcc.Revision, error) {
	if c, ok := a.creates[string(f.Key)]; ok {
		return c, nil
	}
	v, ok, err := a.cfg.Engine.Head(f.Key, mvcc.Latest)
	if err != nil {
		return 0, fmt.Errorf("resolving a create revision: %w", err)
	}
	if !ok || v.Version != f.Version-1 {
		return 0, fmt.Errorf("%w: version %d of key %q follows version %d", ErrDiverged, f.Version, f.Key, v.Version)
	}
	return v.Create, nil
}

// payload returns an entry's payload, from the log if the window did not keep it.
func (a *applier) payload(h raftstore.Handle, info *entryInfo) ([]byte, error) {
	if info.data != nil {
		return info.data, nil
	}
	if h == nil {
		return nil, fmt.Errorf("%w: entry %d is wanted where the log cannot be read", ErrDiverged, info.index)
	}
	entries, err := h.Entries(info.index, info.index+1, 1)
	if err != nil {
		return nil, fmt.Errorf("reading entry %d: %w", info.index, err)
	}
	if len(entries) != 1 || entries[0].GetTerm() != info.term {
		return nil, fmt.Errorf("%w: the log changed under entry %d", ErrDiverged, info.index)
	}
	return entries[0].GetData(), nil
}

func (a *applier) answerAll(p *proposal, code regionpb.Code) {
	err := regionpb.ErrorOf(code)
	for _, c := range p.cmds {
		a.reply(answer{cmd: c, err: err})
	}
	for _, d := range p.prepares {
		a.reply(answer{prepare: d.reply, err: err})
	}
	if p.meta != nil {
		a.reply(answer{meta: p.meta, err: err})
	}
	if p.split != nil {
		a.reply(answer{split: p.split, err: err})
	}
}

// putRecords writes changes of lease records and registrations.
func (a *applier) putRecords(batch mvcc.Batch, list []regionpb.RecordEffect) error {
	for i := range list {
		x := &list[i]
		value := x.Value
		if len(value) == 0 {
			value = nil
		}
		if err := batch.SetRecord(x.Key, value); err != nil {
			return fmt.Errorf("applying record %v: %w", x.Key, err)
		}
		if x.Key.Kind != mvcc.RecordLease {
			continue
		}
		change := LeaseChange{ID: x.Key.ID}
		if value != nil {
			rec, err := regionpb.DecodeLeaseRecord(bytes.Clone(value))
			if err != nil {
				return fmt.Errorf("applying record %v: %w", x.Key, err)
			}
			change.Record = rec
		}
		a.listener.leaseApplied(change.ID, change.Record)
		if a.cfg.Observer.Leases == nil {
			continue
		}
		a.leaseChanges = append(a.leaseChanges, change)
	}
	return nil
}
