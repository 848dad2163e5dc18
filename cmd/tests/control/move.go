package control

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"braid/cmd/tests/proc"
)

// leaderTimeout bounds how long a group may be without a leader, or a transfer may take.
const leaderTimeout = 2 * time.Minute

// Mover finds and moves leaders, patiently: elections and refusals are waited for.
type Mover struct {
	Control
	Cluster *proc.Cluster
	Rand    *rand.Rand
}

// Find asks until all groups have a leader; any running node may answer.
func (m *Mover) Find(ctx context.Context) (Leaders, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	var found Leaders
	var last error
	node := m.Rand.IntN(len(m.Cluster.Nodes))
	timeout := 2 * time.Second
	err := proc.Poll(ctx, 200*time.Millisecond, func() (bool, error) {
		node = (node + 1) % len(m.Cluster.Nodes)
		if !m.Cluster.Nodes[node].Running() {
			return false, nil
		}
		timeout += time.Second // short for a node that hangs, then long enough for a busy machine
		askCtx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		found, last = m.Leaders(askCtx, node)
		return last == nil && found.Known(), nil
	})
	if err != nil {
		return nil, fmt.Errorf("looking for leaders (%v): %w", found, errors.Join(last, err))
	}
	return found, nil
}

// Move moves one group to another node and waits until it is there.
func (m *Mover) Move(ctx context.Context, now Leaders, group string) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	from := now[group]
	others := slices.DeleteFunc(slices.Clone(from.Voters), func(n int) bool { return n == from.Node })
	if len(others) == 0 {
		return fmt.Errorf("group %s has no other voter", group)
	}
	to := others[m.Rand.IntN(len(others))]
	var last error
	err := proc.Poll(ctx, 300*time.Millisecond, func() (bool, error) {
		// Refused or overtaken by an election: look again and repeat.
		if last = m.Transfer(ctx, group, from, to); last != nil {
			if now, err := m.Find(ctx); err == nil {
				from = now[group]
			}
			return from.Node == to, nil
		}
		now, err := m.Find(ctx)
		if err == nil {
			from = now[group]
		}
		return err == nil && from.Node == to, nil
	})
	if err != nil {
		return fmt.Errorf("moving group %s to %s: %w", group, m.Cluster.Nodes[to].Name, errors.Join(last, err))
	}
	return nil
}

// EnsureChange returns the groups whose leader has changed since an earlier look, after a transfer
// if there were none.
func (m *Mover) EnsureChange(ctx context.Context, before Leaders) ([]string, error) {
	now, err := m.Find(ctx)
	if err != nil {
		return nil, err
	}
	if changed := now.ChangedSince(before); len(changed) > 0 {
		return changed, nil
	}
	groups := now.Regions()
	if err := m.Move(ctx, now, groups[m.Rand.IntN(len(groups))]); err != nil {
		return nil, err
	}
	if now, err = m.Find(ctx); err != nil {
		return nil, err
	}
	changed := now.ChangedSince(before)
	if len(changed) == 0 {
		return nil, errors.New("no leader changed in this round")
	}
	return changed, nil
}

// Begin is the flag that says where a round's regions are led at first, by its seed: both ways are to be
// tested, and what crosses stores where leaders are apart does not where they are together.
func Begin(seed uint64) string {
	where := [...]string{"together", "apart"}
	return "--region-leaders=" + where[rand.New(rand.NewPCG(seed, 2)).IntN(len(where))]
}
