package raftstore

// The groups of a store share retainedBytes for entries that their machines no longer need. A limit in entries alone
// would let the WAL, and with it the time to restart, grow with the number of regions and the size of requests.
const (
	retainedBytes         = 128 << 20
	retainedBytesPerGroup = 16 << 20
)

// retentionShare is GroupConfig.KeepBytes.
func (s *Store) retentionShare() uint64 {
	s.groups.RLock()
	defer s.groups.RUnlock()
	return min(retainedBytesPerGroup, retainedBytes/uint64(max(len(s.groups.byID), 1)))
}

// sizedLog is a LogStore that knows the sizes of its entries without reading them.
type sizedLog interface {
	TailWithin(last, maxEntries, maxBytes uint64) uint64
}

// retained returns how many entries through index stay in the log for followers that are briefly away.
func (g *Group) retained(index uint64) uint64 {
	keep := uint64(max(g.cfg.KeepEntries, 0))
	if log, ok := g.log.(sizedLog); ok && g.cfg.KeepBytes != nil {
		return log.TailWithin(index, keep, g.cfg.KeepBytes())
	}
	return keep
}
