package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// secondFailures strike while the cluster is busy with planned work.
var secondFailures = []condition{
	{name: "failover-restarting", killsLeader: true, script: failoverRestarting},
	{name: "failover-behind", killsLeader: true, reno: true, script: failoverBehind},
	{name: "narrow-added", even: true, addsMember: true, reno: true, prepare: writeBacklog, script: addOnNarrowLinks},
}

// restartInterval lets the cluster notice one restart before the next. Braid's scheduler polls once a second.
const restartInterval = 2 * time.Second

// failoverRestarting restarts one follower twice, as two rollouts do. It alone has the whole log when the leader dies.
func failoverRestarting(ctx context.Context, c *cluster) error {
	down := func() error { return proc.Wait(ctx, time.Second) }
	for range 2 {
		if err := errors.Join(c.restart(ctx, c.second, down), proc.Wait(ctx, restartInterval)); err != nil {
			return err
		}
	}
	return c.killLeaderAsFollowerReturns(ctx, down)
}

// failoverBehind leaves one region without a quorum until the follower has its copy.
func failoverBehind(ctx context.Context, c *cluster) error {
	defer c.mesh.Heal()
	return c.killLeaderAsFollowerReturns(ctx, func() error {
		c.narrowLinks(c.follower)
		if err := writeBacklog(ctx, c); err != nil || !c.system.isBraid() {
			return err
		}
		// This truncates the next leader's log, as more writes would, so the follower needs a snapshot.
		_, err := c.clients[c.second].etcd.Defragment(ctx, c.Nodes[c.second].Endpoint())
		return err
	})
}

// killLeaderAsFollowerReturns restarts the follower, and kills the leader just before the follower starts. The leader
// returns when the follower is ready, but not before secondDownFor. It gets no requests meanwhile.
func (c *cluster) killLeaderAsFollowerReturns(ctx context.Context, whileDown func() error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	drained := &c.clients[c.leader].drained
	defer drained.Store(false)
	var killed time.Time
	err := c.restart(ctx, c.follower, func() error {
		if err := whileDown(); err != nil {
			return err
		}
		drained.Store(true)
		err := errors.Join(proc.Wait(ctx, round), c.Nodes[c.leader].Kill())
		killed = time.Now()
		return err
	})
	if err != nil {
		return err
	}
	if err := proc.Wait(ctx, time.Until(killed.Add(secondDownFor))); err != nil {
		return err
	}
	return c.launch(ctx, c.leader)
}

// addOnNarrowLinks adds a learner whose copy fills the sender's network interface. All interfaces are equal.
func addOnNarrowLinks(ctx context.Context, c *cluster) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	defer c.mesh.Heal()
	places, number := c.mesh.Places(), len(c.Nodes)
	for from := range places {
		for to := range places {
			c.mesh.Set(from, to, netns.Link{BytesPerSecond: copyRate, Shared: true})
		}
	}
	cfg, place := c.Nodes[0].Config, places[number]
	cfg.Name = fmt.Sprint("n", number+1)
	cfg.Dir = filepath.Join(filepath.Dir(cfg.Dir), cfg.Name)
	cfg.Client, cfg.Peer, cfg.Wrap, cfg.Existing = place.Client, place.Peer, place.Wrap, true
	c.added = proc.New(cfg)
	c.added.InitialCluster += "," + cfg.Name + "=" + c.added.PeerURL()

	// Both systems refuse a new member until the others have been connected for five seconds.
	var refusal error
	err := proc.Poll(ctx, round, func() (bool, error) {
		_, refusal = c.clients[c.leader].etcd.MemberAddAsLearner(ctx, []string{c.added.PeerURL()})
		return refusal == nil, nil
	})
	if err != nil {
		return fmt.Errorf("failed to add a learner: %w", errors.Join(err, refusal))
	}
	if err := errors.Join(c.added.Launch(), proc.Wait(ctx, faultDuration)); err != nil {
		return err
	}
	// The systems have no common report of a learner's progress, so the mesh counts.
	err = proc.Poll(ctx, round, func() (bool, error) { return c.mesh.Received(number) >= backlogBytes, c.added.CheckRunning() })
	if err != nil {
		return fmt.Errorf("the learner has received %d of %d bytes: %w", c.mesh.Received(number), backlogBytes, err)
	}
	return nil
}
