package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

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
	strace      bool
	// bulk adds puts of bulkBytes to every region.
	bulk    bool
	peerTLS bool
	// even says that the fault treats all nodes alike, so that it is no reason to change a leader or a standing.
	even bool
	// killsLeader makes the followers those of a region that the leader leads.
	killsLeader bool
	addsMember  bool
	// reno keeps a narrow link full, so that a copy takes the same time and delays other traffic on every host.
	reno bool
	// prepare, if set, runs before the load.
	prepare func(context.Context, *cluster) error
	// sick makes the target unfit although it runs. Only the other nodes' clients are judged, from sickGrace on.
	sick bool
	// findings are those with which the doctor may name a sick target. If there are any, it must also lead nothing.
	findings []string
	// inject returns when the fault is over.
	inject func(context.Context, *cluster) error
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

var (
	cut     = netns.Link{Loss: 1}
	refused = netns.Link{Refuse: true}
)

var conditions = slices.Concat([]condition{
	{name: "none", even: true, inject: func(ctx context.Context, _ *cluster) error { return proc.Wait(ctx, faultDuration) }},
	{name: "rtt-80ms", even: true, inject: links(func(c *cluster) { c.setAll(netns.Link{Delay: 40 * time.Millisecond}) })},
	{name: "slow", inject: links(func(c *cluster) { c.setAround(c.leader, netns.Link{Delay: 200 * time.Millisecond}) })},
	{name: "held", election: 10 * time.Second, inject: holdLeader},
	{name: "narrow", even: true, largeValues: true, inject: links(func(c *cluster) { c.setAll(netns.Link{BytesPerSecond: 1 << 20}) })},
	{name: "lossy", even: true, inject: links(func(c *cluster) { c.setAll(netns.Link{Loss: 0.05}) })},
	{name: "refused-to-leader", target: follower, inject: links(func(c *cluster) { c.mesh.Set(c.follower, c.leader, refused) })},
	{name: "refused-to-follower", target: follower, inject: links(func(c *cluster) { c.mesh.Set(c.leader, c.follower, refused) })},
	{name: "dropped-to-leader", target: follower, inject: links(func(c *cluster) { c.mesh.Set(c.follower, c.leader, cut) })},
	{name: "dropped-to-follower", target: follower, inject: links(func(c *cluster) { c.mesh.Set(c.leader, c.follower, cut) })},
	{name: "cut-followers", inject: links(func(c *cluster) { c.setBetween(c.follower, c.second, cut) })},
	{name: "cut-leader-follower", target: follower, inject: links(func(c *cluster) { c.setBetween(c.leader, c.follower, cut) })},
	{name: "slow-disk-leader", target: leader, strace: true, inject: slowDisk},
	{name: "slow-disk-follower", target: follower, strace: true, inject: slowDisk},
	{name: "paused-leader", target: leader, inject: pause},
	{name: "paused-follower", target: follower, inject: pause},
	{name: "restart-rolling", inject: restartAll},
	{name: "restart-behind", target: follower, inject: restartBehind},
}, secondFailures, sickConditions)

var errNoEffect = errors.New("the fault affected no packet")

func links(set func(*cluster)) func(context.Context, *cluster) error {
	return func(ctx context.Context, c *cluster) error {
		set(c)
		defer c.mesh.Heal()
		if err := proc.Wait(ctx, c.cell.condition.grace()+faultDuration); err != nil {
			return err
		}
		if c.mesh.Affected() == 0 {
			return errNoEffect
		}
		return c.examineTarget(ctx)
	}
}

func holdLeader(ctx context.Context, c *cluster) error {
	return links(func(c *cluster) { c.setAround(c.leader, netns.Link{HoldUntil: time.Now().Add(4 * time.Second)}) })(ctx, c)
}

func slowDisk(ctx context.Context, c *cluster) error {
	return c.Nodes[c.target].SlowDisk(ctx, 500*time.Millisecond, faultDuration)
}

func pause(ctx context.Context, c *cluster) error {
	node := c.Nodes[c.target]
	c.clients[c.target].paused.Store(true)
	defer c.clients[c.target].paused.Store(false)
	return errors.Join(node.Pause(), proc.Wait(ctx, faultDuration), node.Resume())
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
		c.setAround(c.follower, netns.Link{BytesPerSecond: copyRate})
		return writeBacklog(ctx, c)
	})
	if err != nil {
		return err
	}
	return c.restart(ctx, c.second, func() error { return proc.Wait(ctx, secondDownFor) })
}
