package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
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

	overloadWait     = 500 * time.Millisecond
	overloadRefusals = 50  // a few may only have had short deadlines
	cpuSaturated     = 0.8 // of the cores that a node may use
)

func slowWatchers(m *doctorpb.Member) *Finding {
	var evidence []string
	for _, b := range m.Report.WatchBacklogs {
		if b.Seconds >= watchPatience.Seconds() && b.Revisions >= max(b.RevisionsBefore, 1) {
			evidence = append(evidence, fmt.Sprintf("client %s has been behind for %v with %s; %s lacks %d revisions and is not gaining",
				Printable(b.Client), duration(b.Seconds), Count(int(b.Watchers), "watcher"), Span(b.StartKey, b.EndKey), b.Revisions))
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

// keyLoads returns the requests per second of the cluster and of its busiest keys.
func (c *Cluster) keyLoads() (total float64, writes, reads map[string]float64) {
	writes, reads = map[string]float64{}, map[string]float64{}
	for _, m := range c.reporters {
		total += c.node(m).Figures.Load
		for _, k := range m.Report.HotKeys {
			writes[string(k.Key)] += k.Writes
			reads[string(k.Key)] += k.Reads
		}
	}
	return total, writes, reads
}

func (c *Cluster) hotKeys() (findings []Finding) {
	total, writes, reads := c.keyLoads()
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

// flowNames describe the queues that have no key prefix.
var flowNames = map[string]string{"": "keys without a slash", "(leases)": "leases", "(compaction)": "compactions"}

// overloaded also counts refusals, because a node with little memory has a short queue.
func overloaded(m *doctorpb.Member) bool {
	o := m.Report.GetOverload()
	return o.GetWaitSeconds() >= overloadWait.Seconds() || o.GetWaiting() > 0 && o.GetRefused() >= overloadRefusals
}

func flow(m *doctorpb.Member) string {
	return cmp.Or(flowNames[string(m.Report.Overload.Prefix)], "prefix "+quoteKey(m.Report.Overload.Prefix))
}

// cpuDoubt returns evidence that a node's timings may not be the fault of its disk or network, if there is any.
func cpuDoubt(m *doctorpb.Member) []string {
	if a, cpus := m.Report.Observed, m.Report.Cpus; cpus > 0 && a.GetCpuSeconds() > cpuSaturated*cpus*a.GetSeconds() {
		return []string{fmt.Sprintf("%s uses %.0f%% of its CPU: waiting for the CPU may be the cause", name(m), 100*a.CpuSeconds/a.Seconds/cpus)}
	}
	if overloaded(m) {
		return []string{name(m) + " is overloaded: its timings include any wait for the CPU"}
	}
	return nil
}

func (c *Cluster) overload() []Finding {
	busy := slices.DeleteFunc(slices.Clone(c.reporters), func(m *doctorpb.Member) bool { return !overloaded(m) })
	if len(busy) == 0 {
		return nil
	}
	slices.SortStableFunc(busy, func(a, b *doctorpb.Member) int {
		return cmp.Compare(b.Report.Overload.Waiting, a.Report.Overload.Waiting)
	})
	f := Finding{
		Code: "overloaded", Severity: Warning, Area: Placement, Summary: "the cluster is overloaded, most of all by writes to " + flow(busy[0]),
		Next: []Step{c.moreNodes(), {"Meanwhile, have those clients write less, or give them a rate with braid limit set. Watch the waits and refusals.", metrics(busy[0], "^braid_admission")}},
	}
	spreads := func(o *adminpb.Operator) bool { return o.Result == "" && strings.Contains(o.Reason, "load") }
	if slices.ContainsFunc(c.Scheduler().GetOperators(), spreads) {
		f.Evidence = append(f.Evidence, "the scheduler is spreading the load now")
	}
	if n := len(slices.DeleteFunc(slices.Clone(c.members), func(m *doctorpb.Member) bool { return m.Report.GetOverload() != nil })); n > 0 {
		f.Evidence = append(f.Evidence, "the waits on "+Count(n, "node")+" are unknown: no report")
	}
	for _, m := range busy {
		o := m.Report.Overload
		f.Evidence = append(f.Evidence, fmt.Sprintf("%s has %s; those to %s wait %v; it refused %s",
			name(m), Count(int(o.Waiting), "waiting write"), flow(m), duration(o.WaitSeconds), Count(int(o.Refused), "request")))
	}
	return []Finding{f}
}

// moreNodes says whether more nodes would relieve an overload.
func (c *Cluster) moreNodes() Step {
	const status = "braid scheduler status"
	s, voters := c.Scheduler(), slices.DeleteFunc(slices.Clone(c.members), func(m *doctorpb.Member) bool { return m.State != "voter" })
	switch spot := c.unsplittable(len(voters)); {
	case spot != "":
		return Step{"More nodes would not help: " + spot + ". Change the application's keys.", "braid region list"}
	case c.SingleGroup:
		return Step{"More nodes would not help a single group. Convert it first, which cannot be undone.", "braid pd convert multi-group"}
	case s.GetPaused():
		return Step{"More nodes would not help while the scheduler is paused.", "braid scheduler resume"}
	case slices.ContainsFunc(voters, func(m *doctorpb.Member) bool { return !c.up[m.Id] }):
		return Step{"Bring back the nodes that are down or stalled before adding any.", "braid store list"}
	case s.GetRegionReplicas() == 0:
		return Step{"It is unknown whether more nodes would help: the scheduler did not report.", status}
	case len(voters) <= int(s.RegionReplicas):
		return Step{fmt.Sprintf("Each region has up to %d replicas, so more nodes help only beyond that: add at least %s, and watch the load spread.",
			s.RegionReplicas, Count(int(s.RegionReplicas)+1-len(voters), "node")), status}
	}
	return Step{"More nodes should help, if the overload remains once the scheduler has spread the load.", status}
}

// unsplittable describes a key or region that has well over one node's share of the load, or returns "".
func (c *Cluster) unsplittable(nodes int) string {
	total, writes, _ := c.keyLoads()
	limit := total * 1.5 / float64(max(nodes, 3))
	for _, key := range slices.Sorted(maps.Keys(writes)) {
		if writes[key] > 0 && writes[key] >= limit {
			return "no split can spread the writes to key " + quoteKey([]byte(key))
		}
	}
	for _, h := range c.Scheduler().GetHotSpots() {
		if h.Load >= limit {
			return c.describe(h.Region) + " cannot be split because of " + Printable(h.Reason)
		}
	}
	return ""
}
