package doctor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/diagnose/doctor/doctorpb"
)

const (
	// watchPatience is how long a watcher may be behind without gaining.
	watchPatience = 5 * time.Second

	// Leases in the whole cluster: queued for revocation now, and expired or granted recently.
	stormOverdue = 1000
	stormExpired = 5000
	stormGranted = 15_000

	// A key is hot at both hotRate requests per second and hotShare of the cluster's load.
	hotRate  = 500
	hotShare = 0.2

	operatorPatience = 15 * time.Minute
)

func slowWatchers(m *doctorpb.Member) *Finding {
	var evidence []string
	for _, b := range m.Report.WatchBacklogs {
		if b.Seconds >= watchPatience.Seconds() && b.Revisions >= max(b.RevisionsBefore, 1) {
			evidence = append(evidence, fmt.Sprintf("client %s has been behind for %v with %s; %s lacks %d revisions and is not gaining",
				Printable(b.Client), duration(b.Seconds), Count(int(b.Watchers), "watcher"), span(b.StartKey, b.EndKey), b.Revisions))
		}
	}
	if len(evidence) == 0 {
		return nil
	}
	return &Finding{
		Code: "slow-watcher", Severity: Warning, Area: Watch, Summary: "watchers on " + name(m) + " are not keeping up", Evidence: evidence,
		Next: []Step{{"On the client's host, find the process with that port. It must read faster or watch fewer keys.", "ss -tnp"}},
	}
}

func memoryPressure(m *doctorpb.Member) *Finding {
	r := m.Report
	if r.Recent.GetMemoryRefusals() == 0 {
		return nil
	}
	return &Finding{
		Code: "memory-pressure", Severity: Warning, Area: Memory, Summary: name(m) + " refuses requests for lack of memory",
		Evidence: []string{
			fmt.Sprintf("%d refused in the last %v, %d waiting now", r.Recent.MemoryRefusals, duration(r.Recent.Seconds), r.Memory.GetWaiting()),
			"the budget for large responses is " + humanize.IBytes(r.Memory.GetBudget()),
		},
		Next: []Step{{"Have clients page their large lists, or give the node more memory.", metrics(m, "^braid_memory")}},
	}
}

func (c *Cluster) leaseStorm() []Finding {
	var overdue, expired, granted uint64
	var evidence []string
	for _, m := range c.reporters {
		r, a := m.Report, m.Report.Recent
		if r.LeasesOverdue+a.GetLeasesExpired()+a.GetLeasesGranted() == 0 {
			continue
		}
		overdue, expired, granted = overdue+r.LeasesOverdue, expired+a.GetLeasesExpired(), granted+a.GetLeasesGranted()
		evidence = append(evidence, fmt.Sprintf("%s: %d granted and %d expired in the last %v; %d of its %d leases are overdue",
			name(m), a.GetLeasesGranted(), a.GetLeasesExpired(), duration(a.GetSeconds()), r.LeasesOverdue, r.Leases))
	}
	if overdue < stormOverdue && expired < stormExpired && granted < stormGranted {
		return nil
	}
	return []Finding{{
		Code: "lease-storm", Severity: Warning, Area: Lease, Summary: "leases are being granted or are expiring in great numbers", Evidence: evidence,
		Next: []Step{{
			"Identify the clients by the keys of a few leases. They should share leases and keep them alive.",
			"etcdctl lease list | tail -n 5 | xargs -n 1 etcdctl lease timetolive --keys",
		}},
	}}
}

func (c *Cluster) hotKeys() (findings []Finding) {
	var total float64
	writes, reads := map[string]float64{}, map[string]float64{}
	for _, m := range c.reporters {
		total += c.node(m).Figures.Load
		for _, k := range m.Report.HotKeys {
			writes[string(k.Key)] += k.Writes
			reads[string(k.Key)] += k.Reads
		}
	}
	for _, k := range slices.Sorted(maps.Keys(writes)) {
		key, rate := []byte(k), writes[k]+reads[k]
		if rate < max(hotRate, hotShare*total) {
			continue
		}
		f := Finding{
			Code: "hot-key", Severity: Warning, Area: Placement, Summary: "key " + quoteKey(key) + " is hot",
			Evidence: []string{fmt.Sprintf("%.0f writes and %.0f reads per second, %.0f%% of the cluster's load", writes[k], reads[k], 100*rate/max(total, rate))},
			Next:     []Step{{"No split can spread one key. Shard it in the application, or watch it instead of polling.", "braid region explain " + keyArgument(key)}},
		}
		if c.SingleGroup {
			f.Next[0].Command = "braid region list"
		}
		if i := c.Find(key); i >= 0 {
			c.addGroup(&f, c.Regions[i].Id, "holds the key")
		}
		findings = append(findings, f)
	}
	return findings
}

func (c *Cluster) scheduling() (findings []Finding) {
	s := c.Scheduler()
	if s.GetPaused() {
		findings = append(findings, Finding{
			Code: "scheduler-paused", Severity: Warning, Area: Placement, Summary: "the scheduler is paused",
			Evidence: []string{"it starts no repair, split, merge or balancing"},
			Next:     []Step{{"Resume it when maintenance is over.", "braid scheduler resume"}},
		})
	}
	f := Finding{
		Code: "operator-stuck", Severity: Warning, Area: Placement, Summary: "placement changes are not completing",
		Next: []Step{{"See what they wait for.", "braid operator list"}},
	}
	for _, o := range s.GetOperators() {
		switch {
		case o.Result != "":
		case o.Kind == "move" && o.ToStore != 0 && !c.up[o.ToStore]:
			c.addGroup(&f, o.Region, fmt.Sprintf("%s to %s, which is down", o.Kind, c.Name(o.ToStore)))
		case o.AgeSeconds >= operatorPatience.Seconds():
			c.addGroup(&f, o.Region, fmt.Sprintf("%s running for %v", o.Kind, duration(o.AgeSeconds)))
		}
	}
	if len(f.Evidence) > 0 {
		findings = append(findings, f)
	}
	return findings
}
