package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// stepTimeout bounds a start, a stop and the placement of leaders.
const stepTimeout = 90 * time.Second

// shape is a kind of cluster. Braid has as many regions as nodes; etcd only shares the size.
type shape struct {
	name    string
	nodes   int
	leaders string // --region-leaders
}

const nodesMin, nodesMax = 3, 6

var shapes = []shape{{"together", nodesMin, "together"}, {"apart", nodesMin, "apart"}, {"six", nodesMax, "apart"}}

func key(region int, name string) string { return fmt.Sprintf("r%d/%s", region, name) }

// cluster is one system's nodes in one cell. One goroutine at a time uses it.
type cluster struct {
	*proc.Cluster
	system  system
	cell    cell
	mesh    *netns.Mesh
	clients []*client // by node

	// The roles, as node numbers. target is -1 if the condition has none.
	leader, follower, second, target int
	// sharedRegion has replicas on follower and second.
	sharedRegion int

	added     *proc.Node       // nil unless a member was added; it has no client
	authority *fault.Authority // nil unless the peers use TLS
	examined  *examination     // nil unless a sick target was examined
}

// start returns when the leaders are placed and every node is ready.
func (c *cluster) start(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	c.Cluster = proc.NewClusterAt(c.system.bin, dir, c.mesh.Places()[:c.cell.shape.nodes], c.system.flags(c.cell)...)
	if c.cell.condition.reno {
		if err := c.mesh.UseReno(); err != nil {
			return err
		}
	}
	if c.cell.condition.fault.Need == fault.NeedsAuthority {
		var err error
		c.authority, err = fault.SecurePeers(c.Cluster, dir)
		if err != nil {
			return err
		}
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	for _, node := range c.Nodes {
		client, err := newClient(node, c.cell.condition.requestTimeout())
		if err != nil {
			return err
		}
		c.clients = append(c.clients, client)
		if err := client.awaitReady(ctx); err != nil {
			return err
		}
	}
	_, err := c.placeLeaders(ctx)
	return err
}

func (c *cluster) close() error {
	var errs []error
	for _, client := range c.clients {
		errs = append(errs, client.close())
	}
	if c.Cluster != nil {
		errs = append(errs, c.Kill())
	}
	if c.added != nil {
		errs = append(errs, c.added.Kill(), os.RemoveAll(c.added.DataDir()))
	}
	return errors.Join(append(errs, c.mesh.Close())...)
}

// placeLeaders transfers leaders to where the shape wants them. The scheduler keeps running, as in production.
func (c *cluster) placeLeaders(ctx context.Context) (leaders control.Leaders, err error) {
	var ctl control.Control = control.Etcd{Cluster: c.Cluster}
	if c.system.isBraid() {
		ctl = control.Braid{Cluster: c.Cluster}
	}
	var last error // commands fail during elections
	err = proc.Poll(ctx, 300*time.Millisecond, func() (bool, error) {
		if leaders, last = ctl.Leaders(ctx, 0); last != nil || !leaders.Known() {
			return false, nil
		}
		group, to, found := misplaced(leaders, c.cell.shape)
		if found {
			last = ctl.Transfer(ctx, group, leaders[group], to)
		}
		return !found, nil
	})
	if err != nil {
		return nil, fmt.Errorf("failed to place leaders (%v): %w", leaders, errors.Join(err, last))
	}
	return leaders, nil
}

// misplaced returns a region that should have another leader, and that leader.
func misplaced(leaders control.Leaders, s shape) (group string, to int, found bool) {
	led := regionsLed(leaders)
	for _, group := range leaders.Regions() {
		l := leaders[group]
		for _, voter := range l.Voters {
			if s.leaders == "together" && voter != l.Node && voter == leaders[control.Oracle].Node ||
				s.leaders == "apart" && led[l.Node] > led[voter]+1 {
				return group, voter, true
			}
		}
	}
	return "", 0, false
}

func regionsLed(leaders control.Leaders) map[int]int {
	led := map[int]int{}
	for _, group := range leaders.Regions() {
		led[leaders[group].Node]++
	}
	return led
}

// regionsInKeyOrder relies on the initial regions being numbered in that order.
func regionsInKeyOrder(leaders control.Leaders) []string {
	groups := leaders.Regions()
	slices.SortFunc(groups, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	return groups
}

// assignRoles chooses the followers whose failure matters most: two that share a region and, if possible, lead one each.
func (c *cluster) assignRoles(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	leaders, err := c.placeLeaders(ctx)
	if err != nil {
		return err
	}
	c.leader = leaders[control.Oracle].Node
	led, best := regionsLed(leaders), -1
	for region, group := range regionsInKeyOrder(leaders) {
		voters := slices.DeleteFunc(slices.Clone(leaders[group].Voters), func(n int) bool { return n == c.leader })
		if len(voters) < 2 {
			continue
		}
		slices.SortStableFunc(voters, func(a, b int) int { return led[b] - led[a] })
		score := min(led[voters[0]], 1) + min(led[voters[1]], 1)
		if c.cell.condition.killsLeader && leaders[group].Node == c.leader {
			score += 3 // more than the followers can add: both failures must hit one region
		}
		if score > best {
			best, c.follower, c.second, c.sharedRegion = score, voters[0], voters[1], region
		}
	}
	if best < 0 {
		return fmt.Errorf("no region has two voters besides the leader: %v", leaders)
	}
	c.target = c.node(c.cell.condition.target)
	return nil
}

// byRole lists all nodes, the leader last.
func (c *cluster) byRole() []int {
	nodes := []int{c.follower, c.second}
	for n := range c.Nodes {
		if n != c.leader && !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	return append(nodes, c.leader)
}

// node returns the number of the node that has a role, or -1 for nobody.
func (c *cluster) node(r role) int {
	return [...]int{nobody: -1, leader: c.leader, follower: c.follower, secondFollower: c.second}[r]
}

func (c *cluster) faults() *fault.Runner {
	return &fault.Runner{
		Mover: control.Mover{Cluster: c.Cluster}, Mesh: c.mesh, Authority: c.authority,
		Down: c.cell.condition.grace() + faultDuration, BeforeRepair: c.examineTarget,
	}
}

// terminate kills an etcd that hangs after SIGTERM, as an orchestrator would. For Braid that is an error.
func (c *cluster) terminate(ctx context.Context, n *proc.Node) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := n.Term(ctx); c.system.isBraid() || n.Running() || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// restart treats a node as an operator with a load balancer does: it gets no requests from shortly
// before SIGTERM until /readyz succeeds.
func (c *cluster) restart(ctx context.Context, node int, whileDown func() error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	n, client := c.Nodes[node], c.clients[node]
	client.drained.Store(true)
	defer client.drained.Store(false)
	if err := errors.Join(proc.Wait(ctx, round), c.terminate(ctx, n)); err != nil {
		return err
	}
	if err := whileDown(); err != nil {
		return err
	}
	return c.launch(ctx, node)
}

// launch starts a node that has ended, and waits until it is ready.
func (c *cluster) launch(ctx context.Context, node int) error {
	n := c.Nodes[node]
	if err := n.Launch(); err != nil {
		return err
	}
	if err := c.clients[node].awaitReady(ctx); err != nil {
		return errors.Join(err, n.CheckRunning())
	}
	return nil
}
