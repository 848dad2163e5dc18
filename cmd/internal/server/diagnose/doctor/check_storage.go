package doctor

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

const (
	slowSync  = 50 * time.Millisecond // as the mean of at least syncsMin
	syncsMin  = 5
	slowWrite = time.Second // as in etcd's log warning

	// History is excessive above both historyRevisions and historyPerKey revisions per live key; a bulk load has
	// many revisions and nothing to compact. A compaction within compactionAge shows that a client takes care of it.
	historyRevisions = 100_000
	historyPerKey    = 2
	compactionAge    = time.Hour
	// keptRevisions is what a suggested compaction leaves for watchers, at most.
	keptRevisions = 10_000
)

func meanSync(a *doctorpb.Activity) float64 {
	return a.GetSyncSeconds() / float64(max(a.GetSyncs(), 1))
}

func diskShare(d *doctorpb.Disk) float64 {
	if d.GetCapacity() == 0 {
		return 0
	}
	return 1 - float64(d.Available)/float64(d.Capacity)
}

func checkDevice(m *doctorpb.Member) Step {
	return Step{"On " + name(m) + ", check whether the device or the CPU is saturated.", "iostat -x 1 5"}
}

func freeInodes(m *doctorpb.Member) Step {
	return Step{"On " + name(m) + ", delete other programs' files from this file system, or grow it.", "df -i -- " + shellWord(m.Report.Disk.Path)}
}

func deletedData(m *doctorpb.Member) *Finding {
	return &Finding{
		Code: "data-deleted", Severity: Critical, Area: Disk, Summary: "the data of " + name(m) + " was deleted while it ran",
		Evidence: []string{Printable(m.Report.Disk.Gone), "it acknowledges no write and gives no vote"},
		Next: []Step{
			{"If no majority is intact, save a snapshot from " + name(m) + " before it stops.", "etcdctl --endpoints " + shellWord(clientURL(m)) + " snapshot save snapshot.db"},
			{"Stop what deleted the files. Then remove " + name(m) + ", and add it again.", "etcdctl member list"},
		},
	}
}

func diskLatency(m *doctorpb.Member) *Finding {
	r := m.Report
	if r.Disk.GetGone() != "" { // such a member also reports a stall, for older doctors
		return deletedData(m)
	}
	f := &Finding{Code: "slow-disk", Severity: Warning, Area: Disk, Summary: "the disk of " + name(m) + " is slow", Next: []Step{checkDevice(m)}}
	if r.Disk.GetStalled() {
		f.Code, f.Severity, f.Summary = "disk-stalled", Critical, "the disk of "+name(m)+" is stalled"
	}
	if r.Disk.GetLacksInodes() {
		f.Next = []Step{freeInodes(m)}
	}
	if wait := r.Disk.GetWaitSeconds(); wait >= slowWrite.Seconds() {
		f.Evidence = append(f.Evidence, fmt.Sprintf("a write has been waiting for %v", duration(wait)))
	}
	for _, a := range []*doctorpb.Activity{r.Observed, r.Recent} {
		if a.GetSyncs() >= syncsMin && meanSync(a) >= slowSync.Seconds() {
			f.Evidence = append(f.Evidence, fmt.Sprintf("%d WAL syncs in the last %v took %v on average", a.Syncs, duration(a.Seconds), duration(meanSync(a))))
		}
	}
	if len(f.Evidence) == 0 {
		return nil
	}
	if doubt := cpuDoubt(m); doubt != nil && !r.Disk.GetStalled() {
		f.Summary, f.Evidence = "the disk of "+name(m)+" is slow, or the node lacks CPU", append(f.Evidence, doubt...)
	}
	return f
}

// compactSteps suggests a compaction if there is history to discard.
func compactSteps(r *doctorpb.NodeReport) []Step {
	history := r.Revision - max(r.Storage.GetCompactRevision(), 1)
	if history <= 0 {
		return nil
	}
	return []Step{{"Discard old history. Clients can no longer read or watch it afterwards.", fmt.Sprintf("etcdctl compact %d", r.Revision-min(keptRevisions, history/10))}}
}

func diskSpace(m *doctorpb.Member) *Finding {
	d := m.Report.Disk
	if !d.GetFilling() {
		return nil
	}
	if d.LacksInodes {
		return &Finding{
			Code: "disk-nearly-full", Severity: Warning, Area: Disk, Summary: "the disk of " + name(m) + " has run out of inodes",
			Evidence: []string{"few or no files can be created, although " + humanize.IBytes(d.Available) + " are available; that raises NOSPACE"},
			Next:     []Step{freeInodes(m)},
		}
	}
	return &Finding{
		Code: "disk-nearly-full", space: true, Severity: Warning, Area: Disk, Summary: fmt.Sprintf("the disk of %s is %.0f%% full", name(m), 100*diskShare(d)),
		Evidence: []string{
			fmt.Sprintf("%s of %s are available; NOSPACE is raised below %s", humanize.IBytes(d.Available), humanize.IBytes(d.Capacity), humanize.IBytes(d.Headroom)),
			"the node holds " + humanize.IBytes(m.Report.Storage.GetLogicalBytes()) + " before compression",
		},
		Next: append([]Step{{"On " + name(m) + ", see how much of it is Braid's. Free space, grow the disk or add a member.", "du -sh -- " + shellWord(d.Path)}}, compactSteps(m.Report)...),
	}
}

func writeStall(m *doctorpb.Member) *Finding {
	if !m.Report.Storage.GetWriteStalled() {
		return nil
	}
	return &Finding{
		Code: "write-stall", Severity: Warning, Area: MVCC, Summary: "LSM flushes or compactions on " + name(m) + " are not keeping up",
		Evidence: append([]string{"the storage engine was blocking writes at both ends of the observation"}, cpuDoubt(m)...),
		Next:     []Step{{"Look at the engine's backlog.", metrics(m, "^braid_mvcc_engine")}, checkDevice(m)},
	}
}

func misreadRetention(m *doctorpb.Member) *Finding {
	warning := m.Report.Storage.GetRetentionWarning()
	if warning == "" {
		return nil
	}
	return &Finding{
		Code: "compaction-retention", Severity: Warning, Area: MVCC, Summary: "the compaction retention of " + name(m) + " does not fit its mode",
		Evidence: []string{Printable(warning)},
		Next:     []Step{{"Correct the flags on " + name(m) + ", and restart it.", "systemctl restart braid"}},
	}
}

func (c *Cluster) compaction() []Finding {
	// Every replica counts its keys, so the sum is scaled to one replica per region.
	var keys, replicas int64
	var age float64
	for _, m := range c.reporters {
		keys += m.Report.Storage.GetLiveKeys()
		replicas += int64(c.node(m).Figures.Replicas)
		age = max(age, m.Report.Storage.GetCompactAgeSeconds())
	}
	keys = keys * int64(len(c.Regions)) / max(replicas, 1)
	r := c.newest()
	floor := max(r.GetStorage().GetCompactRevision(), 0)
	history := r.GetRevision() - floor
	if history < max(historyRevisions, historyPerKey*keys) || r.Storage.GetAutoCompaction() || floor > 0 && age < compactionAge.Seconds() {
		return nil
	}
	last := "the cluster has never been compacted"
	if floor > 0 {
		last = fmt.Sprintf("the last compaction, at revision %d, was at least %v ago", floor, duration(age))
	}
	return []Finding{{
		Code: "no-compaction", Severity: Warning, Area: MVCC, Summary: "history is growing without compaction",
		Evidence: []string{fmt.Sprintf("%d revisions are kept for about %s", history, Count(int(keys), "live key")), last, "--auto-compaction-retention is not set"},
		Next:     compactSteps(r),
	}}
}
