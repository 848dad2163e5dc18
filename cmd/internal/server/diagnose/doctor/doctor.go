// Package doctor turns the nodes' reports into findings, each with its evidence and the next commands to run.
//
// Diagnose is a pure function of a survey, which package survey collects. braid doctor and the status page both
// use it.
package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"braid/cmd/internal/server/admin/copying"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// Observation is how long a node observes itself for a report. It outlasts an election.
const Observation = 2 * time.Second

// Severity says how urgent a finding is.
type Severity string

// The severities.
const (
	Healthy  Severity = "healthy" // only for a diagnosis
	Warning  Severity = "warning"
	Critical Severity = "critical" // requests fail, or data is at risk
)

// Area is the part of the system where the trouble is.
type Area string

// The areas.
const (
	Raft      Area = "raft"
	Disk      Area = "disk"
	Ordering  Area = "ordering"
	MVCC      Area = "mvcc"
	Memory    Area = "memory"
	Watch     Area = "watch"
	Lease     Area = "lease"
	Placement Area = "placement"
	Migration Area = "migration"
)

// Finding is one problem. Its texts are free of control characters.
type Finding struct {
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Area     Area     `json:"area"`
	Node     string   `json:"node,omitempty"`
	Zone     string   `json:"zone,omitempty"`
	Regions  []uint64 `json:"regions,omitempty"`
	Summary  string   `json:"summary"`
	Evidence []string `json:"evidence"`
	Next     []Step   `json:"next"`

	space bool // it is about a lack of space
}

// Step is advice with a command for a POSIX shell.
type Step struct {
	Advice  string `json:"advice"`
	Command string `json:"command"`
}

// Diagnosis is the state of a cluster.
type Diagnosis struct {
	ClusterID string    `json:"clusterID"`
	Status    Severity  `json:"status"` // of the worst finding
	Revision  int64     `json:"revision"`
	Regions   int       `json:"regions"`
	Nodes     []Node    `json:"nodes"`
	Findings  []Finding `json:"findings"` // critical ones first
	// Standby is nil unless the cluster is one.
	Standby *Standby `json:"standby,omitempty"`
	// Copying is nil unless the scheduler reported its progress.
	Copying *copying.Progress `json:"copying,omitempty"`
}

// evidenceMax bounds the evidence of a finding: one dead node can affect thousands of regions.
const evidenceMax = 6

// Diagnose applies every check to a survey.
func Diagnose(s *doctorpb.Survey) Diagnosis {
	c := NewCluster(s)
	// Causes come before their symptoms.
	findings := slices.Concat(
		c.generations(), c.perNode(unusableTLSFiles), c.untrustedMembers(), c.largePackets(), c.perNode(c.blockedData, faultyLastChoice, undoneTransfer), c.zonesDown(), c.membership(), c.perNode(unreadValues), c.overload(), c.perNode(expiringCertificates, diskLatency, diskSpace, writeStall, memoryPressure, droppedAuditRecords),
		c.corruption(), c.differences(), c.alarms(), c.quorums(), c.spareVoters(), c.missingVoters(), c.partitions(),
		c.perNode(c.rebuildingReplicas, c.catchingUpReplicas, c.stalledApply, c.stalledOrder, c.laggingReplicas, c.partialLearner, slowWatchers),
		c.perNode(misreadSettings, misreadRetention), c.unequalSettings(), c.compaction(), c.fullPrefixes(), c.tenants(), c.malformedLimits(), c.leaseStorm(), c.hotKeys(), c.scheduling(), c.unknownZones(), c.zoneRisks(), c.standbyFindings(),
	)
	d := Diagnosis{
		ClusterID: fmt.Sprintf("%x", s.ClusterId), Status: Healthy, Revision: c.newest().GetRevision(), Regions: len(s.Regions),
		Findings: []Finding{}, Standby: c.standby(), Copying: copying.From(c.Scheduler().GetProgress()),
	}
	for _, severity := range []Severity{Critical, Warning} {
		for _, f := range findings {
			if f.Severity != severity {
				continue
			}
			if f.space {
				f.Evidence = append(f.Evidence, c.usage()...)
				f.Next = slices.Insert(f.Next, 0, usageStep)
			}
			if n := len(f.Evidence); n > evidenceMax {
				f.Evidence = append(f.Evidence[:evidenceMax-1], fmt.Sprintf("and %d more", n-evidenceMax+1))
			}
			d.Findings = append(d.Findings, f)
			d.Status = d.Findings[0].Severity
		}
	}
	for _, m := range c.members {
		d.Nodes = append(d.Nodes, c.node(m))
	}
	return d
}

// perNode runs checks on each member that reported. A check returns nil if it finds nothing.
func (c *Cluster) perNode(checks ...func(*doctorpb.Member) *Finding) (findings []Finding) {
	for _, check := range checks {
		for _, m := range c.reporters {
			if f := check(m); f != nil {
				f.Node = name(m)
				findings = append(findings, *f)
			}
		}
	}
	return findings
}

// Merge combines surveys from different nodes, which may be on different sides of a partition. It adds the others'
// reports to the survey with the newest layout and returns that one. There must be at least one. Surveys of another
// generation than the first are only noted as rivals.
func Merge(surveys []*doctorpb.Survey) (*doctorpb.Survey, error) {
	for _, s := range surveys {
		if s.ClusterId != surveys[0].ClusterId {
			return nil, fmt.Errorf("the endpoints belong to different clusters, %x and %x", surveys[0].ClusterId, s.ClusterId)
		}
	}
	surveys, rivals := splitGenerations(surveys)
	merged := slices.MaxFunc(surveys, func(a, b *doctorpb.Survey) int { return cmp.Compare(a.DirectoryVersion, b.DirectoryVersion) })
	merged.Rivals = rivals
	reports, zones := map[uint64]*doctorpb.NodeReport{}, map[uint64]string{}
	for _, s := range surveys {
		for _, m := range s.Members {
			reports[m.Id], zones[m.Id] = cmp.Or(reports[m.Id], m.Report), cmp.Or(zones[m.Id], m.Zone)
		}
	}
	for _, m := range merged.Members {
		if m.Report, m.Zone = reports[m.Id], zones[m.Id]; m.Report != nil {
			m.Error = ""
		}
	}
	return merged, nil
}
