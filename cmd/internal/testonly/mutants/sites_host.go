package main

var hostSites = []site{
	// C1: versions are collected before the compaction revision is recorded.
	{"removefirst", "region/host/gc.go", "add", after("to, err := ", "to = min(threshold, r.CompleteThrough())")},
	// C4: versions are collected while an export reads them.
	{"ignorepins", "region/host/gc.go", "unpinned", first("return floor")},
	// D4, G4: a replica that needs a snapshot starts from empty state instead.
	{"emptychild", "region/host/reconcile.go", "create", before("if err := h.start(pos, false)", "if err := h.start(pos, true); err != nil { return err }; continue")},
	// G4: a replica is bootstrapped from restored data that may have been discarded.
	{"reuserestored", "region/host/reconcile.go", "markRestoreUsed", first("return nil")},
	// X1: a replica is removed because a directory does not list it, however old that directory is.
	{"destroyunlisted", "region/host/reconcile.go", "removedBy", first("return h.unlistedIn(regions)")},
	{"destroyunlisted", "region/host/reconcile.go", "", declare(unlistedIn)},
	// X2: data that no replica claims survives a restart.
	{"nosweep", "region/host/reconcile.go", "Reconcile", skip("h.sweep()")},
	// X2: data is dropped before the tombstone is durable.
	{"discardfirst", "region/host/remove.go", "nextDiscard", always("x.durable.Load()")},
	// X2: the log is deleted before the splits in it are flushed.
	{"tombstoneunflushed", "region/host/remove.go", "writeTombstones", skip("if slices.ContainsFunc(stopped")},
	// X2, X3: a restart, an old directory or a replayed split revives a removed replica.
	{"ignoretombstones", "region/host/remove.go", "tombstoned", first("return false")},
	// X3: a replica is created in a span that is about to be discarded.
	{"nodiscardclaim", "region/host/claims.go", "claimed", before("return slices.ContainsFunc(h.mu.discards", "return false")},
	// M6: frozen replicas are removed when the directory no longer lists their regions.
	{"discardmerged", "region/host/merge.go", "completeMerges", never("region.Frozen(&pos) == attempt")},
	// M6: a merged region votes before it has durably replaced its halves.
	{"mergeunflushed", "region/host/merge.go", "writeMerge", before("return pos, h.cfg.Engine.Flush()", "return pos, nil")},
	// Q3: a store with orphans reconciles against any directory.
	{"reconcilestale", "region/host/current.go", "MayReconcile", never("o.MultiGroup()")},
	// T10: leadership is transferred on request during a long attempt.
	{"transferlocked", "region/host/transfer.go", "CheckTransfer", first("return nil")},
	// U4: a survivor reports state that a crash would lose.
	{"inspectunflushed", "region/host/recovery.go", "Inspect", before("durable, err := ", "return survivors, nil")},
}

const unlistedIn = `
func (h *Host) unlistedIn(regions []pdpb.Descriptor) []*Replica {
	return slices.DeleteFunc(h.All(), func(r *Replica) bool {
		return slices.ContainsFunc(regions, func(d pdpb.Descriptor) bool {
			_, listed := d.StoreOf(r.self)
			return d.ID == r.id && listed
		})
	})
}`
