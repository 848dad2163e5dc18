package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

// InitialPD returns the placement group as the founders bootstrap it. It is zero on a node that joined later.
func InitialPD(id *datadir.Identity) pdpb.Descriptor {
	switch {
	case len(id.Founders) == 0:
		return pdpb.Descriptor{}
	case id.Mode == pdpb.SingleGroup.String():
		return placement.InitialRegions(id.Founders, nil, placement.SingleGroupFoundersMax)[0]
	default:
		return placement.InitialPD(id.Founders)
	}
}

// completeIdentity adds the members to an identity that release 0.1 wrote, and changes no data. They come from the
// flags if those still describe the cluster, else from the local replica of PD, else from a peer.
func (s *Startup) completeIdentity(ctx context.Context, id datadir.Identity) (datadir.Identity, error) {
	if len(admission.Members(&id)) > 0 {
		return id, nil
	}
	var local localStores
	if err := local.read(s.Mode, s.Flags.DataDir); err != nil {
		return id, fmt.Errorf("failed to read the members from the placement group's state: %w", err)
	}
	self := pdpb.Store{ID: id.StoreID, Name: id.Name, PeerURLs: types.URLs(s.Flags.InitialAdvertisePeerURLs).StringSlice()}
	switch known := distinct(append([]pdpb.Store{self}, local.stores...)); id.ClusterID {
	case s.Flags.ClusterID():
		id.Founders = s.listed()
	case clusterID(known): // the id is a hash of the founders, so none is missing
		id.Founders = known
	default:
		if id.Founders = s.foundersFromPeers(ctx, id.ClusterID); id.Founders == nil {
			return id, fmt.Errorf("%w; the directory does not list its members yet, so it needs the original flags for one more start", s.otherCluster(&id))
		}
	}
	id = admission.LearnStores(id, local.stores)
	return id, cmp.Or(admission.CheckSelf(&id), s.checkOwner(&id))
}

func (s *Startup) foundersFromPeers(ctx context.Context, clusterID uint64) []pdpb.Store {
	for r := range describe(ctx, s.Dial, s.listedPeers()) {
		if peer, err := admission.Described(r.description); err == nil && peer.ClusterID == clusterID && len(peer.Founders) > 0 {
			return peer.Founders
		}
	}
	return nil
}

// distinct returns the last record of each store as a founder, by id.
func distinct(stores []pdpb.Store) []pdpb.Store {
	byID := map[raftid.StoreID]pdpb.Store{}
	for _, s := range stores {
		s.ClientURLs = nil
		byID[s.ID] = s
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b pdpb.Store) int { return cmp.Compare(a.ID, b.ID) })
}

func clusterID(founders []pdpb.Store) uint64 {
	members := make([]config.Member, len(founders))
	for i, s := range founders {
		members[i].ID = uint64(s.ID)
	}
	return config.ClusterIDOf(members)
}

// localStores collects the store records in the local replica of pd, oldest first, without running it. Even an
// uncommitted registration proves that its store has started.
type localStores struct{ stores []pdpb.Store }

func (l *localStores) read(mode pdpb.Mode, dir string) (err error) {
	if !datadir.HasWAL(dir) {
		return nil // the first start ended early
	}
	log, err := wal.OpenReader(filepath.Join(dir, datadir.WALDir), wal.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if mode == pdpb.MultiGroup {
		return l.readLog(log, raftid.PDGroup, pd.DecodeEntry)
	}
	if err := l.readPosition(filepath.Join(dir, datadir.StateDir)); err != nil {
		return err
	}
	return l.readLog(log, raftid.FirstRegion, func(data []byte) (*pd.Entry, error) {
		payload, ok := regionpb.DecodeMeta(data)
		if !ok {
			return &pd.Entry{}, nil // a write
		}
		_, e, err := pd.DecodeCommand(payload)
		return e, err
	})
}

func (l *localStores) readMachine(state []byte) error {
	if len(state) == 0 {
		return nil
	}
	m, err := pd.LoadMachine(state)
	if err == nil {
		l.stores = append(l.stores, m.Directory().Stores...)
	}
	return err
}

func (l *localStores) readPosition(stateDir string) (err error) {
	state, err := engine.Inspect(nil, stateDir)
	if errors.Is(err, engine.ErrNoStore) {
		return nil // the peers will rebuild it
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	positions, err := state.Positions()
	data := positions[uint64(raftid.FirstRegion)]
	if err != nil || data == nil {
		return err
	}
	pos, err := regionpb.DecodePosition(data)
	if err != nil {
		return err
	}
	return l.readMachine(pos.Meta)
}

func (l *localStores) readLog(log *wal.Reader, id raftid.GroupID, decode func([]byte) (*pd.Entry, error)) error {
	if !slices.Contains(log.Groups(), id) {
		return nil
	}
	group := log.Group(id)
	if cp := group.Checkpoint(); cp != nil {
		if err := l.readMachine(cp.Data); err != nil {
			return err
		}
	}
	for next, last := group.FirstIndex(), group.LastIndex(); next <= last; {
		entries, err := group.Entries(next, last+1, 1<<20)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := l.readEntry(e, decode); err != nil {
				return err
			}
		}
		next += uint64(len(entries))
	}
	return nil
}

func (l *localStores) readEntry(raw *raftpb.Entry, decode func([]byte) (*pd.Entry, error)) error {
	if raw.GetType() != raftpb.EntryNormal || len(raw.GetData()) == 0 {
		return nil
	}
	e, err := decode(raw.GetData())
	switch {
	case err != nil:
		return err
	case e.Bootstrap != nil:
		l.stores = append(l.stores, e.Bootstrap.Stores...)
	case e.Cut != nil:
		for _, event := range e.Cut.Events {
			if event.Kind == order.EventRegisterStore {
				l.stores = append(l.stores, event.Store)
			}
		}
	}
	return nil
}
