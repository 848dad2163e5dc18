package sim

import (
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

// With aim.bulk two keys make a large operation, and a sweep writes one key per batch.

var bulkAims = []string{"bulk", "bulkleases", "bulksnap", "bulkone", "bulkconvert", "bulkmerge", "bulklong"}

var bulkMutants = []Mutant{
	{"noescalation", "T8", "bulkleases", []string{"T8", "L2", "R1"},
		func(m *mutants) { m.region.NoLockEscalation = true }},
	{"sweepfromstart", "T9", "bulkleases", []string{"T8", "holds"},
		func(m *mutants) { m.region.SweepFromStart = true }},
	{"sweepkeepscounts", "S7", "bulk", []string{"counts"},
		func(m *mutants) { m.region.SweepKeepsCounts = true }},
	{"sweepresolves", "T9", "bulk", []string{"I4", "I7", "waits for revision"},
		func(m *mutants) { m.region.SweepResolvesEarly = true }},
	{"sweepunannounced", "T9", "bulk", []string{"I7", "waits for revision"},
		func(m *mutants) { m.region.SweepUnannounced = true }},
	{"renameanylock", "T10", "bulk", []string{"T8", "serializability", "evaluated on another state"},
		func(m *mutants) { m.region.RenameAnyLock = true }},
	{"transferlocked", "T10", "bulklong", []string{"PROGRESS: attempt"},
		func(m *mutants) { m.host.TransferLocked = true }},
}

// regionLevel is what replicas take for the cluster's level. Other aims keep the paths of level 1 covered.
func (a *aim) regionLevel() pdpb.Level {
	if a.bulk || a.overload > 0 {
		return pdpb.LevelMembership
	}
	return pdpb.LevelStatic
}

func (s *store) observeSweeps(o *host.Observer) {
	o.Mismatch = func(err error) { s.w.fail("T8: store %d: %v", s.i, err) }
	swept := o.Swept
	o.Swept = func(p *region.Position) {
		s.w.stats.Sweeps++
		swept(p)
	}
}

// interruptSweep sometimes makes half a sweep durable, and crashes the store.
func (g *group) interruptSweep() {
	if w := g.s.w; g.replica != nil && g.replica.Applied().Sweep != nil && w.chance(6) {
		g.s.engine.Flush()
		w.crashSoon(g.s, 2)
	}
}

// clearingEffects are those of a transaction that puts its first key, keeping any value, and deletes the others with
// one effect for each run of adjacent keys.
func (t *crossTxn) clearingEffects(part int) (fx []regionpb.Effect, subs []int64) {
	if part == 0 {
		old := t.got[t.keys[0]]
		f := regionpb.Effect{Key: key(t.keys[0]), Value: t.value, Version: old.version + 1, Detach: old.lease}
		if old.version > 0 {
			f.Value, f.KeepValue, f.CreateKind, f.Create = nil, true, regionpb.CreateKnown, mvcc.Revision(old.create)
		}
		fx, subs = append(fx, f), append(subs, 0)
	}
	var run *regionpb.DeleteRange
	for i, sub := 1, int64(1); i < len(t.keys); i++ {
		k := t.keys[i]
		if k != t.keys[i-1]+1 {
			run = nil
		}
		if t.got[k].version == 0 {
			continue
		}
		if slices.Contains(t.parts[part].keys, i) {
			if run == nil {
				f := regionpb.BulkDelete(mvcc.Key(key(k)), 0, 0)
				fx, subs, run = append(fx, f), append(subs, sub), f.Range
			}
			run.End, run.Count = mvcc.Key(key(k)).End, run.Count+1
		}
		sub++
	}
	return fx, subs
}
