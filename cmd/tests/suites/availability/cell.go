package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"braid/cmd/tests/elections"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// The load runs for this long before and after the fault.
const warmUp, recovery = time.Second, 3 * time.Second

// cell is one condition on one shape of cluster.
type cell struct {
	condition condition
	shape     shape
}

func (c cell) name() string { return c.condition.name + "/" + c.shape.name }

func selectCells(pattern *regexp.Regexp) (cells []cell) {
	for _, condition := range conditions {
		for _, shape := range shapes {
			if c := (cell{condition, shape}); pattern.MatchString(c.name()) {
				cells = append(cells, c)
			}
		}
	}
	return cells
}

// size is the number of nodes that one system needs.
func (c cell) size() int {
	if c.condition.addsMember {
		return c.shape.nodes + 1
	}
	return c.shape.nodes
}

// run measures systems at the same time, each in the namespaces from its number in firsts on.
func (c cell) run(ctx context.Context, systems []system, net *netns.Net, firsts []int, dir string) []*result {
	results := make([]*result, len(systems))
	var started, finished sync.WaitGroup
	started.Add(len(systems))
	for i, s := range systems {
		results[i] = &result{System: s.name, Digest: s.digest}
		finished.Go(func() {
			arrive := sync.OnceFunc(started.Done)
			defer arrive()
			mesh, err := net.Mesh(firsts[i], c.size())
			if err == nil {
				cl := &cluster{system: s, cell: c, mesh: mesh}
				err = cl.run(ctx, filepath.Join(dir, c.name(), s.name), func() { arrive(); started.Wait() }, results[i])
			}
			if err != nil {
				results[i].Error = err.Error()
			}
		})
	}
	finished.Wait()
	return results
}

// run leaves the logs and the clients' histories in dir.
func (c *cluster) run(ctx context.Context, dir string, awaitOthers func(), r *result) (err error) {
	defer func() {
		err = errors.Join(err, c.close())
		for _, node := range c.Nodes {
			err = errors.Join(err, os.RemoveAll(node.DataDir()))
		}
	}()
	if err := c.start(ctx, dir); err != nil {
		return err
	}
	awaitOthers()
	if err := c.assignRoles(ctx); err != nil {
		return err
	}
	if prepare := c.cell.condition.prepare; prepare != nil {
		if err := prepare(ctx, c); err != nil {
			return err
		}
	}
	return errors.Join(c.measure(ctx, r), c.saveHistories(dir))
}

func (c *cluster) measure(ctx context.Context, r *result) error {
	before, err := elections.Read(c.Nodes)
	if err != nil {
		return err
	}
	held, err := c.grantLeases(ctx, kept, keptTTLSeconds)
	if err != nil {
		return err
	}
	renewCtx, stopRenewing := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer stopRenewing()
	for node, l := range held {
		renewing.Go(func() { c.keepAlive(renewCtx, l, node) })
	}

	expiring, err := c.grantLeases(ctx, abandoned, abandonedTTLSeconds)
	if err != nil {
		return err
	}
	stopLoad := c.startLoad(ctx, r)
	r.LeasesOverdue, err = c.inject(ctx, expiring)
	stopLoad()
	r.Sick = c.examined
	for _, node := range c.Nodes {
		err = errors.Join(err, node.CheckRunning())
	}
	if err != nil {
		return err
	}
	if r.LeasesLost, err = c.countLost(ctx, held); err != nil {
		return err
	}
	r.LastChoices, err = c.lastChoices(ctx)
	if err != nil {
		return err
	}
	after, err := elections.Read(c.Nodes)
	r.Elections, r.Transfers = after.Since(before)
	return err
}

// inject runs the fault, with leases that expire during it.
func (c *cluster) inject(ctx context.Context, leases []lease) (overdue int, err error) {
	var counting sync.WaitGroup
	var countErr error
	counting.Go(func() { overdue, countErr = c.countOverdue(ctx, leases) })
	if err = proc.Wait(ctx, warmUp); err == nil {
		err = errors.Join(c.cell.condition.inject(ctx, c), proc.Wait(ctx, recovery))
	}
	counting.Wait()
	return overdue, errors.Join(err, countErr)
}

// startLoad returns a function that stops the load and adds what the clients saw to r.
func (c *cluster) startLoad(ctx context.Context, r *result) (stop func()) {
	origin, stopped := time.Now(), make(chan struct{})
	perRound := make([]int, len(c.clients))
	var loading sync.WaitGroup
	for node, client := range c.clients {
		ops := client.operations(node, len(c.Nodes))
		if c.cell.condition.largeValues && node == c.follower {
			ops = append(ops, operation{"large put", func(ctx context.Context) error { return client.putLarge(ctx, key(c.sharedRegion, "large")) }})
		}
		if c.cell.condition.sick {
			ops = append(ops, client.regionPuts("object", objectBytes, len(c.Nodes))...)
		}
		if c.cell.condition.bulk && node == c.second {
			ops = append(ops, client.regionPuts("bulk", bulkBytes, len(c.Nodes))...)
		}
		perRound[node] = len(ops)
		loading.Go(func() { client.load(ctx, stopped, origin, ops) })
	}
	return func() {
		close(stopped)
		loading.Wait()
		r.WrongProbes = map[string]int{}
		for node, client := range c.clients {
			s := &r.Clients
			if node == c.target {
				s = &r.Target
			}
			judged := client.history
			if grace := c.cell.condition.grace(); grace > 0 {
				judged = judged.since(warmUp + grace)
			}
			s.add(judged, perRound[node])
			if node == c.target && c.cell.condition.sick {
				continue // its probes may fail for a moment longer than its requests
			}
			for _, p := range judged.Probes {
				if client.history.wrong(p) {
					r.WrongProbes[p.Path]++
				}
			}
		}
	}
}

// saveHistories writes what each node's client saw next to the logs, one request or probe a line.
func (c *cluster) saveHistories(dir string) error {
	roles := fmt.Sprintf("leader %s, follower %s, second follower %s\n", c.Nodes[c.leader].Name, c.Nodes[c.follower].Name, c.Nodes[c.second].Name)
	errs := []error{os.WriteFile(filepath.Join(dir, "roles.txt"), []byte(roles), 0o644)}
	for node, client := range c.clients {
		errs = append(errs,
			writeLines(filepath.Join(c.Nodes[node].Dir, "requests.jsonl"), client.history.Requests),
			writeLines(filepath.Join(c.Nodes[node].Dir, "probes.jsonl"), client.history.Probes))
	}
	return errors.Join(errs...)
}

func writeLines[T request | probe](path string, values []T) error {
	var lines []byte
	for _, v := range values {
		line, err := json.Marshal(v)
		if err != nil {
			return err
		}
		lines = append(append(lines, line...), '\n')
	}
	return os.WriteFile(path, lines, 0o644)
}
