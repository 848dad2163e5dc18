package main

import (
	"context"
	"slices"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/netns"
	tc "braid/cmd/tests/testcluster"
)

// sickGrace is how long a cluster may take to notice a sick member. The fault then lasts for faultDuration more.
const sickGrace = 10 * time.Second

// thin carries two thirds of what the bulk load writes to one region.
var thin = netns.Link{BytesPerSecond: 64 << 10}

var sickConditions = slices.Concat(
	bothRoles(condition{name: "mtu", fault: fault.Links(fault.Around, fault.LowMTU), findings: []string{"large-packets-lost"}}),
	[]condition{
		sick(follower, condition{name: "mtu-from-follower", fault: fault.Links(fault.Outbound, fault.LowMTU), findings: []string{"large-packets-lost"}}),
		sick(follower, condition{name: "mtu-to-follower", fault: fault.Links(fault.Inbound, fault.LowMTU), findings: []string{"large-packets-lost"}}),
	},
	bothRoles(condition{name: "far", fault: fault.Links(fault.Around, fault.Far), findings: []string{"unfit-member"}}),
	// The next two show only while the node has data to send, so a follower may go unnoticed.
	bothRoles(condition{name: "thin", bulk: true, fault: fault.Links(fault.Around, thin)}),
	bothRoles(condition{name: "filtered", fault: fault.Links(fault.Outbound, fault.Filtered)}),
	bothRoles(condition{name: "crashing", fault: fault.CrashLoop, findings: []string{"unfit-member"}}),
	bothRoles(condition{name: "expired", fault: fault.ExpireCertificate, findings: []string{"certificate-expiry"}}),
)

// sick aims a condition's fault at a role.
func sick(r role, c condition) condition {
	c.sick = true
	c.target, c.victim = r, r
	return c
}

// bothRoles makes the leader sick, and a follower.
func bothRoles(c condition) []condition {
	l, f := sick(leader, c), sick(follower, c)
	l.name += "-leader"
	f.name += "-follower"
	return []condition{l, f}
}

// examination is what Braid says of a sick node at the end of the fault.
type examination struct {
	Leads    int      `json:"leads"`
	Findings []string `json:"findings"`
}

// examineTarget prolongs the fault by the doctor's wait for the sick node, so it runs only where the verdict needs it.
func (c *cluster) examineTarget(ctx context.Context) error {
	if c.system.name != underTest || len(c.cell.condition.findings) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	ctl := control.Braid{Cluster: c.Cluster}
	leaders, err := ctl.Leaders(ctx, c.second)
	if err != nil {
		return err
	}
	c.examined = &examination{}
	for _, l := range leaders {
		if l.Node == c.target {
			c.examined.Leads++
		}
	}
	c.examined.Findings, err = ctl.Findings(ctx, c.second, c.target)
	return err
}

// lastChoices names the nodes of the build under test that an even fault has made a last choice. That standing lasts
// for a minute, so one sample after the fault finds it.
func (c *cluster) lastChoices(ctx context.Context) (nodes []string, err error) {
	if c.system.name != underTest || !c.cell.condition.even {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	members := slices.Clone(c.Nodes)
	if c.added != nil {
		members = append(members, c.added)
	}
	for _, n := range members {
		cause, err := tc.LastChoice(ctx, n)
		if err != nil {
			return nil, err
		}
		if cause != "" {
			nodes = append(nodes, n.Name+": "+cause)
		}
	}
	return nodes, nil
}

// unmet lists what Braid must do in a condition whatever the controls do, and has not done.
func (c condition) unmet(braid *result) (reasons []string) {
	if c.even && braid.Transfers > 0 {
		reasons = append(reasons, "transfers")
	}
	if c.even && braid.Elections > 0 {
		reasons = append(reasons, "leader lost")
	}
	if len(braid.LastChoices) > 0 {
		reasons = append(reasons, "last choice")
	}
	if e := braid.Sick; e != nil && len(c.findings) > 0 {
		if e.Leads > 0 {
			reasons = append(reasons, "sick node leads")
		}
		if !slices.ContainsFunc(e.Findings, func(code string) bool { return slices.Contains(c.findings, code) }) {
			reasons = append(reasons, "doctor")
		}
	}
	return reasons
}
