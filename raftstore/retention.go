package raftstore

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"braid/internal/backoff"
)

// The groups of a store share retainedBytes for entries that their machines no longer need. A limit in entries alone
// would let the WAL, and with it the time to restart, grow with the number of regions and the size of requests.
const (
	retainedBytes         = 128 << 20
	retainedBytesPerGroup = 16 << 20
	// trimFactor is how much less TrimLogs keeps. Keeping nothing would cost an absent follower a snapshot of every region.
	trimFactor = 32
)

// retentionShare is GroupConfig.KeepBytes.
func (s *Store) retentionShare() uint64 {
	s.groups.RLock()
	defer s.groups.RUnlock()
	share := min(retainedBytesPerGroup, cmp.Or(s.cfg.RetainedBytes, retainedBytes)/uint64(max(len(s.groups.byID), 1)))
	if s.trimming.Load() > 0 {
		return share / trimFactor
	}
	return share
}

// TrimLogs makes every group drop most of the entries that it keeps for absent followers, and waits for that.
func (s *Store) TrimLogs(ctx context.Context) error {
	s.trimming.Add(1)
	defer s.trimming.Add(-1)
	s.groups.RLock()
	replicas := slices.Collect(maps.Values(s.groups.byID))
	s.groups.RUnlock()
	before := make([]uint64, len(replicas))
	for i, r := range replicas {
		before[i] = r.trims.Load()
		r.post(func(m *mail) { m.in.Trim = true })
	}
	for i, r := range replicas {
		for r.trims.Load() == before[i] && s.replica(r.id) == r {
			if err := backoff.Sleep(ctx, time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

// retained returns how many entries through index stay in the log for followers that are briefly away.
func (g *Group) retained(index uint64) uint64 {
	keep := uint64(max(g.cfg.KeepEntries, 0))
	if g.cfg.KeepBytes != nil {
		return g.log.TailWithin(index, keep, g.cfg.KeepBytes())
	}
	return keep
}
