package recovery

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"braid/cmd/internal/datadir"
	"braid/cmd/internal/repair"
	"braid/cmd/internal/restore"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
)

// survivor is the data directory of a stopped member.
type survivor struct {
	dir       string
	identity  datadir.Identity
	restored  restore.Restored // zero if the cluster began empty, or the member joined later
	log       *wal.Reader
	state     *engine.Engine    // a scratch copy
	positions []region.Position // of the replicas that have state
}

// identify reads whose data a directory holds.
func identify(dir string) (*survivor, error) {
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		return nil, err
	}
	if id == nil {
		return nil, fmt.Errorf("%s is not the data directory of a member: it has no %s", dir, datadir.IdentityFile)
	}
	s := &survivor{dir: dir, identity: *id}
	restored, err := restore.Read(dir)
	var origin *pdpb.Restored
	if restored != nil {
		s.restored, origin = *restored, &restored.Restored
	}
	if id.Terms == "" { // not yet started by this release
		s.identity.Terms = restore.Terms(id.Mode, origin)
	}
	return s, err
}

// sameCluster refuses to combine histories that have nothing to do with each other.
func (s *survivor) sameCluster(other *survivor) error {
	a, b := &s.identity, &other.identity
	switch {
	case a.ClusterID != b.ClusterID || a.Mode != b.Mode:
		return fmt.Errorf("%s belongs to cluster %x (%s), but %s to cluster %x (%s)", other.dir, b.ClusterID, b.Mode, s.dir, a.ClusterID, a.Mode)
	case a.Terms != b.Terms:
		return fmt.Errorf("%s and %s are from different generations of the cluster: one was recovered or restored after the other stopped", s.dir, other.dir)
	}
	return nil
}

// open reads the log and forks the state into scratch. A diverged replica contributes only its log.
func (s *survivor) open(scratch string) (err error) {
	if s.log, err = wal.OpenReader(filepath.Join(s.dir, datadir.WALDir), wal.Options{}); err != nil {
		return err
	}
	if err := engine.Fork(filepath.Join(s.dir, datadir.StateDir), scratch); err != nil {
		return err
	}
	// Small, because all survivors are open at once.
	const memoryBytes = 16 << 20
	if s.state, err = engine.Open(engine.Options{Dir: scratch, CacheBytes: memoryBytes, MemTableBytes: memoryBytes, ReturnFailures: true}); err != nil {
		return err
	}
	record, err := repair.ReadRecord(filepath.Join(s.dir, datadir.StateDir))
	if err != nil {
		return err
	}
	stored, err := s.state.Positions()
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(stored)) {
		if !host.IsReplicaPosition(id) {
			continue
		}
		p, err := regionpb.DecodePosition(stored[id])
		if err != nil {
			return fmt.Errorf("position of region %d: %w", id, err)
		}
		if !s.destroyed(&p.Descriptor) && !record.HasDiverged(p.Descriptor.Span) {
			s.positions = append(s.positions, p)
		}
	}
	return nil
}

// destroyed reports whether the local replica that d names has a tombstone (X2).
func (s *survivor) destroyed(d *pdpb.Descriptor) bool {
	return slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool {
		return p.Store == s.identity.StoreID && slices.ContainsFunc(s.log.Destroyed(d.ID), func(id raftid.ReplicaID) bool { return id >= p.Replica })
	})
}

func (s *survivor) close() (err error) {
	if s.state != nil {
		err = s.state.Close()
	}
	if s.log != nil {
		err = errors.Join(err, s.log.Close())
	}
	s.state, s.log = nil, nil
	return err
}
