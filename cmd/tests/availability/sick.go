package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	// sickGrace is how long a cluster may take to notice a sick member. The fault then lasts for faultDuration more.
	sickGrace = 10 * time.Second
	// crashEvery leaves a restarted node time to serve and to be given leaders.
	crashEvery = 5 * time.Second
	// signature begins every object, and is random enough to pass through compression.
	signature = "q7Zk2Xv9"
)

var (
	// lowMTU is a path through an overlay network whose headers the nodes do not allow for.
	lowMTU = netns.Link{PacketBytesMax: 1400}
	far    = netns.Link{Delay: 40 * time.Millisecond}
	// thin carries two thirds of what the bulk load writes to one region.
	thin = netns.Link{BytesPerSecond: 64 << 10}
	// filtered passes every probe, whatever its size, and stops each connection that carries an object.
	filtered = netns.Link{Signature: signature}
)

var sickConditions = slices.Concat(
	bothRoles(condition{name: "mtu", inject: around(lowMTU, lowMTU), findings: []string{"large-packets-lost"}}),
	[]condition{
		{name: "mtu-from-follower", target: follower, sick: true, inject: around(lowMTU, netns.Link{}), findings: []string{"large-packets-lost"}},
		{name: "mtu-to-follower", target: follower, sick: true, inject: around(netns.Link{}, lowMTU), findings: []string{"large-packets-lost"}},
	},
	bothRoles(condition{name: "far", inject: around(far, far), findings: []string{"unfit-member"}}),
	// The next two show only while the node has data to send, so a follower may go unnoticed.
	bothRoles(condition{name: "thin", bulk: true, inject: around(thin, thin)}),
	bothRoles(condition{name: "filtered", inject: around(filtered, netns.Link{})}),
	bothRoles(condition{name: "crashing", inject: crashLoop, findings: []string{"unfit-member"}}),
	bothRoles(condition{name: "expired", peerTLS: true, inject: expire, findings: []string{"certificate-expiry"}}),
)

// bothRoles makes the leader sick, and a follower.
func bothRoles(c condition) []condition {
	c.sick = true
	l, f := c, c
	l.name, l.target = c.name+"-leader", leader
	f.name, f.target = c.name+"-follower", follower
	return []condition{l, f}
}

// around sets the links from the target, and those to it.
func around(from, to netns.Link) func(context.Context, *cluster) error {
	return links(func(c *cluster) {
		for other := range c.Nodes {
			c.mesh.Set(c.target, other, from)
			c.mesh.Set(other, c.target, to)
		}
	})
}

func crashLoop(ctx context.Context, c *cluster) error {
	node := c.Nodes[c.target]
	for range (sickGrace + faultDuration + crashEvery - 1) / crashEvery {
		if err := errors.Join(node.Kill(), node.Launch(), proc.Wait(ctx, crashEvery)); err != nil {
			return err
		}
	}
	return c.examineTarget(ctx)
}

// expire gives the target a certificate that has expired, and resets its connections, which would outlast that.
func expire(ctx context.Context, c *cluster) error {
	node := c.Nodes[c.target]
	if err := c.authority.issue(node, time.Now().Add(-time.Minute)); err != nil {
		return err
	}
	const resetFor = 2 * time.Second
	c.setAround(c.target, refused)
	err := proc.Wait(ctx, resetFor)
	c.mesh.Heal()
	return errors.Join(err, proc.Wait(ctx, sickGrace+faultDuration-resetFor), c.examineTarget(ctx), c.authority.issue(node, time.Now().Add(time.Hour)))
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
