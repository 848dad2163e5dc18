package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/corruption/repair"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

// survivor is the log of a stopped member with one of its engines.
type survivor struct {
	dir       string
	identity  datadir.Identity
	restored  datadir.Restored // zero if the cluster began empty, or the member joined later
	log       *wal.Reader
	state     *engine.Engine    // a scratch copy
	positions []region.Position // of the replicas that have state

	stateDir    string
	quarantined bool // stateDir is a quarantine, and another survivor owns the log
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
	restored, err := datadir.ReadRestored(dir)
	var origin *pdpb.Restored
	if restored != nil {
		s.restored, origin = *restored, &restored.Restored
	}
	if id.Terms == "" { // not yet started by this release
		s.identity.Terms = datadir.Terms(id.Mode, origin)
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

// open reads the log, and returns a further survivor for each quarantined engine. These share the log.
func (s *survivor) open() (quarantines []*survivor, err error) {
	if s.log, err = wal.OpenReader(filepath.Join(s.dir, datadir.WALDir), wal.Options{}); err != nil {
		return nil, err
	}
	folders, err := repair.Engines(s.dir)
	if err != nil {
		return nil, err
	}
	s.stateDir = folders[0]
	for _, folder := range folders[1:] {
		q := *s
		q.stateDir, q.quarantined = folder, true
		quarantines = append(quarantines, &q)
	}
	return quarantines, nil
}

// load forks the state into scratch. A diverged or damaged replica contributes only its log.
func (s *survivor) load(ctx context.Context, scratch string, damage *damageList) (err error) {
	record, err := repair.ReadRecord(s.stateDir)
	if err != nil {
		return err
	}
	if err := engine.Fork(s.stateDir, scratch); err != nil {
		return err
	}
	// Small, because all survivors are open at once.
	const memoryBytes = 16 << 20
	opts := engine.Options{Dir: scratch, CacheBytes: memoryBytes, MemTableBytes: memoryBytes, ReturnFailures: true, TolerateCorruption: true}
	if s.state, err = engine.Open(opts); err != nil {
		// Opening reads totals and an index, which no replica needs. Any other cause fails the copy as well.
		if err = os.RemoveAll(scratch); err == nil {
			s.state, err = engine.Open(opts)
		}
		if err == nil {
			err = repair.CopyReadable(ctx, s.stateDir, s.state, func(span mvcc.Span, cause error) { damage.add(s, span, cause) })
		}
	}
	var stored map[uint64][]byte
	var replicas []region.Position
	if err == nil {
		stored, err = s.state.Positions()
	}
	if err == nil {
		replicas, err = repair.Replicas(stored)
	}
	if errors.Is(err, mvcc.ErrCorrupt) {
		damage.add(s, mvcc.Span{}, err)
		return nil
	}
	s.positions = slices.DeleteFunc(replicas, func(p region.Position) bool {
		return s.destroyed(&p.Descriptor) || record.HasDiverged(p.Descriptor.Span) || damage.overlaps(s, p.Descriptor.Span)
	})
	return err
}

// destroyed reports whether the local replica that d names has a tombstone (X2).
func (s *survivor) destroyed(d *pdpb.Descriptor) bool {
	return slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool {
		return p.Store == s.identity.StoreID && slices.ContainsFunc(s.log.Destroyed(d.ID), func(id raftid.ReplicaID) bool { return id >= p.Replica })
	})
}

func (s *survivor) unload() (err error) {
	if s.state != nil {
		err = s.state.Close()
	}
	s.state, s.positions = nil, nil
	return err
}

func (s *survivor) close() error {
	err := s.unload()
	if s.log != nil && !s.quarantined {
		err = errors.Join(err, s.log.Close())
	}
	s.log = nil
	return err
}
