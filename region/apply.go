package region

import (
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// applied follows a batch that has become visible: the overlay gives up what is in the engine
// now, clients are answered, readers woken.
func (r *Replica) applied(h raftstore.Handle) {
	r.ov.prune(r.pos.Index)
	r.v = max(r.v, r.pos.Revision)
	r.through = max(r.through, r.pos.Cut)
	r.raiseFence(r.pos.Fence)
	// Other entries took their places, or a later leader's log lacks them: they were certainly not executed (E6).
	for _, p := range append(r.inflight.below(r.pos.Index+1), r.inflight.superseded(r.pos.Term)...) {
		r.answerAll(p, regionpb.NotLeader)
	}
	if f := r.cfg.Observer.Events; f != nil {
		f(r.events, r.v)
		r.events = nil
	}
	if f := r.cfg.Observer.LeasesSplit; f != nil && r.born != nil {
		f(r.born.Descriptor.Span)
	}
	if len(r.leaseChanges) > 0 {
		r.cfg.Observer.Leases(r.leaseChanges)
		r.leaseChanges = r.leaseChanges[:0]
	}
	if born := r.born; born != nil {
		r.born = nil
		r.resetCounts()
		if f := r.cfg.Observer.Split; f != nil {
			f(born)
		}
	}
	r.publishApplied()
	if f := r.cfg.Observer.Position; f != nil {
		f(&r.pos)
	}
	if r.entryEffects() > effectsKeptMax {
		r.entry = regionpb.Entry{}
	}
	if a := r.replies; a != nil {
		r.replies = nil
		if h != nil {
			h.Later(a)
		} else {
			a.Run()
		}
	}
}

// reply leaves an answer until what was applied is visible.
func (r *Replica) reply(a answer) {
	if r.replies == nil {
		r.replies = answersPool.Get().(*answers)
	}
	*r.replies = append(*r.replies, a)
}

// effectsKeptMax is how many effects the entry that apply reuses may keep room for.
const effectsKeptMax = 16 << 10

func (r *Replica) entryEffects() (n int) {
	for i := range r.entry.Commands {
		n += cap(r.entry.Commands[i].Effects)
	}
	return n
}

// writePosition puts the position into batch and commits it.
func (r *Replica) writePosition(batch mvcc.Batch) error {
	// During a sweep the orderer is one item ahead of the position.
	if r.in.own && r.sweep == nil && r.cfg.Meta != nil && !r.cfg.Mutants.PositionNoMeta {
		r.pos.Meta = r.cfg.Meta.AppendState(nil)
	}
	r.posBytes = r.pos.Append(r.posBytes[:0])
	if err := batch.SetPosition(uint64(r.id), r.posBytes); err != nil {
		return fmt.Errorf("writing the position: %w", err)
	}
	if err := batch.Commit(); err != nil {
		return fmt.Errorf("applying: %w", err)
	}
	r.ev.recent.publish()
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
func (r *Replica) applyItem(h raftstore.Handle, batch mvcc.Batch, it *pdpb.Item, entries []entryInfo) error {
	clear(r.creates)
	if resolves(entries) && r.creates == nil {
		r.creates = map[string]mvcc.Revision{}
	}
	track := resolves(entries)
	rev := it.Base
	if r.cfg.Observer.Events != nil {
		r.events = slices.Grow(r.events, int(min(it.Count, effectsKeptMax))) // most commands have one event; an import may have none
	}
	if r.cfg.Mutants.DecisionsFirst {
		if _, err := r.applyDecisions(batch, it); err != nil {
			return err
		}
	}
	for i := range entries {
		info := &entries[i]
		p, passed := r.inflight.take(info.index)
		for _, q := range passed {
			r.answerAll(q, regionpb.NotLeader)
		}
		if p != nil && p.term != info.term {
			r.answerAll(p, regionpb.NotLeader)
			p = nil
		}
		if info.silent {
			continue
		}
		if info.peers != nil {
			if err := r.applyPeers(info); err != nil {
				return err
			}
			if f := r.cfg.Observer.Reconfigured; f != nil {
				f(info.index, it)
			}
			continue
		}
		data, err := r.payload(h, info)
		if err != nil {
			return err
		}
		if info.meta {
			if err := r.applyMeta(info, data, p); err != nil {
				return err
			}
			continue
		}
		if err := regionpb.DecodeEntry(data, &r.entry); err != nil {
			return fmt.Errorf("entry %d: %w", info.index, err)
		}
		void := info.void || (info.fence < it.Fence && !r.cfg.Mutants.NoFence)
		if f := r.cfg.Observer.Applied; f != nil {
			f(info.index, info.term, it, &r.entry, rev, void)
		}
		r.mu.Lock()
		if void {
			r.mu.stats.Void += uint64(len(r.entry.Commands))
		} else {
			r.mu.stats.Applied += uint64(len(r.entry.Commands))
		}
		r.mu.Unlock()
		if void {
			if p != nil {
				r.answerAll(p, regionpb.VoidByFence)
			}
			continue
		}
		if m := r.entry.Import; m != nil {
			if err := r.applyImport(batch, m, rev); err != nil {
				return err
			}
			if rev += mvcc.Revision(m.Count); p != nil {
				r.reply(p.cmds[0].settle(rev))
			}
			r.entry.Import = nil
			continue
		}
		if err := r.applyPrepares(&r.entry, p); err != nil {
			return err
		}
		if s := r.entry.Split; s != nil {
			if err := r.applySplit(batch, it, info.index, info.term, s); err != nil {
				return err
			}
			if p != nil {
				r.reply(answer{split: p.split})
			}
		}
		if p != nil && len(p.cmds) != len(r.entry.Commands) {
			return fmt.Errorf("%w: entry %d has %d commands, %d were proposed", ErrDiverged, info.index, len(r.entry.Commands), len(p.cmds))
		}
		for c := range r.entry.Commands {
			if p != nil {
				r.reply(p.cmds[c].settle(rev))
			}
			if err := r.putRecords(batch, r.entry.Commands[c].Records); err != nil {
				return err
			}
			effects := r.entry.Commands[c].Effects
			if len(effects) == 0 {
				continue
			}
			rev++
			if err := r.putEffects(batch, effects, nil, rev, track); err != nil {
				return err
			}
		}
	}
	r.count(func(s *Stats) { s.Writes += uint64(rev - it.Base) })
	if rev != it.Base+mvcc.Revision(it.Count) {
		return fmt.Errorf("%w: item %d gives %d revisions, its entries took %d", ErrDiverged, it.N, it.Count, rev-it.Base)
	}
	if r.cfg.Mutants.DecisionsFirst {
		return nil
	}
	_, err := r.applyDecisions(batch, it)
	return err
}

// putEffects writes one command's effects as the events of rev. subs are their places among these
// events, nil when they are all of them in order (R1).
func (r *Replica) putEffects(batch mvcc.Batch, effects []regionpb.Effect, subs []int64, rev mvcc.Revision, track bool) error {
	var lastOf map[string]int
	if r.cfg.Observer.Events != nil {
		r.events = slices.Grow(r.events, len(effects))
		lastOf = lastEffects(effects)
	}
	for i := range effects {
		f := &effects[i]
		if f.Bulk() {
			continue // the sweep wrote it
		}
		v := mvcc.Version{Key: f.Key, Mod: rev, Sub: int64(i)}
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
				create, err := r.resolveCreate(f)
				if err != nil {
					return err
				}
				v.Create = create
			}
			if track {
				r.creates[string(f.Key)] = v.Create
			}
		}
		if err := batch.Put(&v); err != nil {
			return fmt.Errorf("applying revision %d: %w", rev, err)
		}
		r.counts.Apply(&v)
		if f.Delete && f.Detach != 0 {
			r.ev.recent.forget(f.Key) // many end with their leases, and few come again
		} else {
			r.ev.recent.stage(&v)
		}
		if f.Detach != 0 {
			if err := batch.Detach(f.Detach, f.Key); err != nil {
				return fmt.Errorf("applying revision %d: %w", rev, err)
			}
		}
		if r.cfg.Observer.Events != nil && (lastOf == nil || lastOf[string(f.Key)] == i) {
			r.events = append(r.events, v)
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
func (r *Replica) resolveCreate(f *regionpb.Effect) (mvcc.Revision, error) {
	if c, ok := r.creates[string(f.Key)]; ok {
		return c, nil
	}
	v, ok, err := mvcc.Head(r.cfg.Engine, f.Key, mvcc.Latest)
	if err != nil {
		return 0, fmt.Errorf("resolving a create revision: %w", err)
	}
	if !ok || v.Version != f.Version-1 {
		return 0, fmt.Errorf("%w: version %d of key %q follows version %d", ErrDiverged, f.Version, f.Key, v.Version)
	}
	return v.Create, nil
}

// payload returns an entry's payload, from the log if the window did not keep it.
func (r *Replica) payload(h raftstore.Handle, info *entryInfo) ([]byte, error) {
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

func (r *Replica) answerAll(p *proposal, code regionpb.Code) {
	err := regionpb.ErrorOf(code)
	for _, c := range p.cmds {
		r.reply(answer{cmd: c, err: err})
	}
	for _, d := range p.prepares {
		r.reply(answer{prepare: d.reply, err: err})
	}
	if p.meta != nil {
		r.reply(answer{meta: p.meta, err: err})
	}
	if p.split != nil {
		r.reply(answer{split: p.split, err: err})
	}
}
