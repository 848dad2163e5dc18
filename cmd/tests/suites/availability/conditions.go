package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"braid/cmd/tests/fault"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// faultDuration is 12 default election timeouts. It outlasts a request's timeout and a lease's deadline.
const faultDuration = 12 * time.Second

// role names a node by what it does when the fault begins.
type role int

const (
	nobody role = iota
	leader
	follower
	secondFollower
)

// condition is one row of the matrix.
type condition struct {
	name string
	// target is the node whose clients are counted separately, so that their failures, which may be
	// unavoidable, do not hide those of the other nodes' clients.
	target role
	// election is --election-timeout; zero means the default.
	election time.Duration
	// largeValues adds large puts to the load.
	largeValues bool
	// bulk adds puts of bulkBytes to every region.
	bulk bool
	// even says that the fault treats all nodes alike, so that it is no reason to change a leader or a standing.
	even bool
	// killsLeader makes the followers those of a region that the leader leads.
	killsLeader bool
	addsMember  bool
	// reno keeps a narrow link full, so that a copy takes the same time and delays other traffic on every host.
	reno bool
	// prepare, if set, runs before the load.
	prepare func(context.Context, *cluster) error
	// sick makes the target a poor leader although it runs. Only the other nodes' clients are judged, from sickGrace on.
	sick bool
	// findings are those with which the doctor may name a sick target. If there are any, it must also lead nothing.
	findings []string
	// fault hits victim, and peer if it lies between two nodes.
	fault        fault.Fault
	victim, peer role
	// script, if set, replaces the fault. It combines faults with an operator's actions, and returns when they are over.
	script func(context.Context, *cluster) error
}

func (c condition) electionTimeout() time.Duration { return max(c.election, time.Second) }

func (c condition) grace() time.Duration {
	if c.sick {
		return sickGrace
	}
	return 0
}

// requestTimeout is etcdctl's default, unless the operator has chosen to wait longer for a leader.
func (c condition) requestTimeout() time.Duration { return max(c.election, 5*time.Second) }

var conditions = slices.Concat([]condition{
	{name: "none", even: true, script: func(ctx context.Context, _ *cluster) error { return proc.Wait(ctx, faultDuration) }},
	{name: "rtt-80ms", even: true, fault: fault.Links(fault.Everywhere, fault.Far)},
	{name: "slow", fault: fault.Links(fault.Around, netns.Link{Delay: 200 * time.Millisecond}), victim: leader},
	{name: "held", election: 10 * time.Second, fault: fault.Hold(fault.Around, 4*time.Second), victim: leader},
	{name: "narrow", even: true, largeValues: true, fault: fault.Links(fault.Everywhere, netns.Link{BytesPerSecond: 1 << 20})},
	{name: "lossy", even: true, fault: fault.Links(fault.Everywhere, fault.Lossy)},
	{name: "refused-to-leader", target: follower, fault: fault.Links(fault.ToPeer, fault.Refused), victim: follower, peer: leader},
	{name: "refused-to-follower", target: follower, fault: fault.Links(fault.ToPeer, fault.Refused), victim: leader, peer: follower},
	{name: "dropped-to-leader", target: follower, fault: fault.Links(fault.ToPeer, fault.Cut), victim: follower, peer: leader},
	{name: "dropped-to-follower", target: follower, fault: fault.Links(fault.ToPeer, fault.Cut), victim: leader, peer: follower},
	{name: "cut-followers", fault: fault.Links(fault.Between, fault.Cut), victim: follower, peer: secondFollower},
	{name: "cut-leader-follower", target: follower, fault: fault.Links(fault.Between, fault.Cut), victim: leader, peer: follower},
	{name: "slow-disk-leader", target: leader, fault: fault.SlowDisk(500 * time.Millisecond), victim: leader},
	{name: "slow-disk-follower", target: follower, fault: fault.SlowDisk(500 * time.Millisecond), victim: follower},
	{name: "paused-leader", target: leader, script: pause},
	{name: "paused-follower", target: follower, script: pause},
	{name: "restart-rolling", script: restartAll},
	{name: "restart-behind", target: follower, script: restartBehind},
}, secondFailures, sickConditions)

// inject returns when the condition is over.
func (c condition) inject(ctx context.Context, cl *cluster) error {
	if c.script != nil {
		return c.script(ctx, cl)
	}
	return cl.faults().Apply(ctx, c.fault, fault.Victims{Node: cl.node(c.victim), Peer: cl.node(c.peer)})
}

// pause also tells the node's client, which cannot expect a response to its probes.
func pause(ctx context.Context, c *cluster) error {
	c.clients[c.target].paused.Store(true)
	defer c.clients[c.target].paused.Store(false)
	return c.faults().Apply(ctx, fault.Pause, fault.Victims{Node: c.target})
}

func restartAll(ctx context.Context, c *cluster) error {
	for _, node := range c.byRole() {
		if err := c.restart(ctx, node, func() error { return proc.Wait(ctx, time.Second) }); err != nil {
			return err
		}
	}
	return nil
}

// secondDownFor outlasts a request's timeout.
const secondDownFor = 7 * time.Second

// The backlog takes ten seconds on a link of copyRate, which is twice a request's timeout.
const backlogBytes, copyRate = 20 << 20, 2 << 20

func (c *cluster) narrowLinks(node int) {
	c.faults().SetLinks(fault.Around, fault.Victims{Node: node}, netns.Link{BytesPerSecond: copyRate})
}

func writeBacklog(ctx context.Context, c *cluster) error {
	for i := range backlogBytes / largeValueBytes {
		if err := c.clients[c.leader].putLarge(ctx, key(c.sharedRegion, fmt.Sprint("backlog/", i))); err != nil {
			return fmt.Errorf("failed to write the backlog: %w", err)
		}
	}
	return nil
}

// restartBehind restarts a follower that needs many seconds to catch up, and stops the next one as soon
// as the first is ready. The links set the pace, because etcd has no flag for it.
func restartBehind(ctx context.Context, c *cluster) error {
	defer c.mesh.Heal()
	err := c.restart(ctx, c.follower, func() error {
		c.narrowLinks(c.follower)
		return writeBacklog(ctx, c)
	})
	if err != nil {
		return err
	}
	return c.restart(ctx, c.second, func() error { return proc.Wait(ctx, secondDownFor) })
}
