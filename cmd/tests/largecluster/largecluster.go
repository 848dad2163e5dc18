// Package largecluster sets up the cluster on which the contract suites run: seven members, three replicas and several
// regions. One member has regions but no replica of PD, and another has no replica at all.
//
// A suite starts Members nodes with Flags, and then calls Arrange.
package largecluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"braid/cmd/tests/proc"
)

const (
	Members  = 7
	Replicas = 3
)

// Flags returns the flags of every member, given the keys at which regions begin.
func Flags(boundaries []string) []string {
	var keys []string
	for _, key := range boundaries {
		keys = append(keys, fmt.Sprintf("0x%x", key))
	}
	return []string{fmt.Sprint("--region-replicas=", Replicas), "--region-split-keys=" + strings.Join(keys, ",")}
}

// Layout tells the members of an arranged cluster apart.
type Layout struct {
	// Drained has no replica at all. RegionsOnly has none of PD.
	Drained, RegionsOnly *proc.Node
	// Nodes has those two first, and then PD's voters.
	Nodes []*proc.Node

	connect []string
}

// Arrange gives a new, running cluster its layout. Commands get the connect flags, such as certificates.
//
// The scheduler keeps running, as in a user's cluster. It gives a drained member no replica, and it changes PD's voters
// only when one of them is lost or replaced.
func Arrange(ctx context.Context, cluster *proc.Cluster, connect ...string) (*Layout, error) {
	l := &Layout{Nodes: slices.Clone(cluster.Nodes), connect: connect}
	var stores map[string]store
	// A new cluster refuses changes until it has set its version, and may still be electing leaders.
	err := retry(ctx, func() (err error) {
		stores, err = l.stores(ctx)
		if err != nil {
			return err
		}
		return l.assignRoles(stores)
	})
	if err == nil {
		err = retry(ctx, func() error { return l.place(ctx) })
	}
	if err != nil {
		return nil, fmt.Errorf("failed to arrange the large cluster: %w", err)
	}
	return l, nil
}

// assignRoles chooses the members that need the fewest moves.
func (l *Layout) assignRoles(stores map[string]store) error {
	var others, voters []*proc.Node
	for _, n := range l.Nodes {
		if stores[n.Name].PDRole == "" {
			others = append(others, n)
		} else {
			voters = append(voters, n)
		}
	}
	if len(l.Nodes) != Members || len(others) != 2 {
		return fmt.Errorf("want %d members, two of them without a replica of PD, got %+v", Members, stores)
	}
	slices.SortStableFunc(others, func(a, b *proc.Node) int { return stores[a.Name].Replicas - stores[b.Name].Replicas })
	l.Drained, l.RegionsOnly, l.Nodes = others[0], others[1], append(others, voters...)
	return nil
}

// place moves replicas until the members have their roles. It can be repeated.
func (l *Layout) place(ctx context.Context) error {
	if _, err := l.braid(ctx, "store", "drain", l.Drained.Name); err != nil {
		return err
	}
	var list struct {
		Regions []struct {
			ID    uint64
			Peers []struct{ StoreName string }
		}
	}
	if err := l.decode(ctx, &list, "region", "list"); err != nil {
		return err
	}
	if len(list.Regions) < 2 {
		return fmt.Errorf("want several regions, got %d", len(list.Regions))
	}
	holdsRegion := false
	for _, r := range list.Regions {
		if len(r.Peers) != Replicas {
			return fmt.Errorf("region %d has %d replicas, want %d", r.ID, len(r.Peers), Replicas)
		}
		for _, p := range r.Peers {
			holdsRegion = holdsRegion || p.StoreName == l.RegionsOnly.Name
		}
	}
	if first := list.Regions[0]; !holdsRegion {
		if _, err := l.braid(ctx, "region", "move", fmt.Sprint(first.ID), first.Peers[0].StoreName, l.RegionsOnly.Name); err != nil {
			return err
		}
	}
	return l.Check(ctx)
}

// Check returns an error if one of the two members has a replica that its role excludes. It needs PD's quorum.
func (l *Layout) Check(ctx context.Context) error {
	stores, err := l.stores(ctx)
	if err != nil {
		return err
	}
	drained, regionsOnly := stores[l.Drained.Name], stores[l.RegionsOnly.Name]
	if len(stores) != Members || drained != (store{Name: l.Drained.Name, State: "drained"}) || regionsOnly.PDRole != "" {
		return fmt.Errorf("%s should have no replica and %s none of PD, but the members are %+v", l.Drained.Name, l.RegionsOnly.Name, stores)
	}
	return nil
}

// Turn returns all members, beginning with the one that serves the nth client. Every second turn is that of the drained
// member, which knows least, and the others share the rest.
func (l *Layout) Turn(n int) []*proc.Node {
	first := 0
	if n%2 == 1 {
		first = 1 + n/2%(Members-1)
	}
	return slices.Concat(l.Nodes[first:], l.Nodes[:first])
}

// store is an entry of braid store list.
type store struct {
	Name, State, PDRole string
	Replicas, Learners  int
}

func (l *Layout) stores(ctx context.Context) (map[string]store, error) {
	var list struct{ Stores []store }
	if err := l.decode(ctx, &list, "store", "list"); err != nil {
		return nil, err
	}
	byName := map[string]store{}
	for _, s := range list.Stores {
		byName[s.Name] = s
	}
	return byName, nil
}

func (l *Layout) decode(ctx context.Context, result any, args ...string) error {
	out, err := l.braid(ctx, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, result)
}

func (l *Layout) braid(ctx context.Context, args ...string) ([]byte, error) {
	var urls []string
	for _, n := range l.Nodes {
		if n.Running() {
			urls = append(urls, n.ClientURL())
		}
	}
	flags := []string{"--endpoints=" + strings.Join(urls, ","), "--command-timeout=1m"}
	cmd := exec.CommandContext(ctx, l.Nodes[0].Bin, slices.Concat(args, flags, l.connect)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("braid %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

func retry(ctx context.Context, step func() error) error {
	var last error
	err := proc.Poll(ctx, 100*time.Millisecond, func() (bool, error) {
		err := step()
		if ctx.Err() == nil {
			last = err
		}
		return err == nil, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}
