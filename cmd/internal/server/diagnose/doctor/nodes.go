package doctor

import (
	"fmt"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// Node summarizes a member.
type Node struct {
	ID      string   `json:"id"`
	Name    string   `json:"name"`
	State   string   `json:"state"`             // in the member table
	Health  string   `json:"health"`            // up, starting, stalled or down
	Zone    string   `json:"zone,omitempty"`    // without a report, the last known one
	Figures *Figures `json:"figures,omitempty"` // nil without a report
	// DownSince is left out if no reporting node saw the member go down.
	DownSince time.Time `json:"downSince,omitzero"`
}

// Figures summarize a node's report.
type Figures struct {
	Version  string `json:"version"`
	Zone     string `json:"zone"`
	PDLeader bool   `json:"pdLeader"`
	Replicas int    `json:"replicas"`
	Leaders  int    `json:"leaders"`
	// Sums of log indexes over the node's region replicas. Their differences are the entries that wait.
	Committed uint64 `json:"committed"`
	Ordered   uint64 `json:"ordered"`
	Applied   uint64 `json:"applied"`

	Revision    int64   `json:"revision"`
	Load        float64 `json:"requestsPerSecond"`
	SyncSeconds float64 `json:"walSyncSeconds"` // recent mean; zero without syncs
	DiskShare   float64 `json:"diskShare"`
	Bytes       uint64  `json:"logicalBytes"`
	Watchers    uint64  `json:"watchers"`
	Leases      uint64  `json:"leases"`

	// Zero, and left out, where the node's release or platform does not report them.
	CPUUsed      float64 `json:"cpuCoresUsed,omitempty"`
	CPUs         float64 `json:"cpuCores,omitempty"`
	Resident     uint64  `json:"residentBytes,omitempty"`
	MemoryBudget uint64  `json:"memoryBudgetBytes,omitempty"`
}

func (c *Cluster) node(m *doctorpb.Member) Node {
	n, r := Node{ID: fmt.Sprintf("%x", m.Id), Name: name(m), State: m.State, Health: "up", Zone: Printable(zone(m)), DownSince: c.DownSince(m.Id)}, m.Report
	switch {
	case r.GetDisk().GetStalled():
		n.Health = "stalled"
	case !c.up[m.Id]:
		n.Health = "down"
	case r != nil && !r.Serving:
		n.Health = "starting"
	}
	if r == nil {
		return n
	}
	pdLeader, _ := c.Leader(c.Pd)
	f := &Figures{
		Version: r.Version, Zone: Printable(r.Zone), PDLeader: pdLeader == m.Id, Revision: r.Revision, SyncSeconds: meanSync(r.Recent),
		DiskShare: diskShare(r.Disk), Bytes: r.Storage.GetLogicalBytes(), Watchers: r.Watchers, Leases: r.Leases,
		CPUs: r.Cpus, Resident: r.Memory.GetResident(), MemoryBudget: r.Memory.GetNodeBudget(),
	}
	if a := r.Observed; a.GetSeconds() > 0 {
		f.CPUUsed = a.CpuSeconds / a.Seconds
	}
	for _, replica := range r.Replicas {
		if replica.Group == c.Pd.GetId() {
			continue
		}
		f.Replicas++
		if replica.Leading {
			f.Leaders++
		}
		f.Committed += replica.Positions.GetCommitted()
		f.Ordered += replica.Positions.GetOrdered()
		f.Applied += replica.Positions.GetApplied()
		f.Load += float64(replica.Load)
	}
	n.Figures = f
	return n
}
