package peering

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"braid/cmd/internal/admission"
	"braid/cmd/internal/config"
	"braid/cmd/internal/datadir"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

// Positions is the state engine.
type Positions interface {
	Positions() (map[uint64][]byte, error)
}

// CompleteIdentity adds the members to an identity that was last written by a release without membership (V1).
// They come from the flags if those still describe the cluster, else from the local replica of pd, else from a peer.
func (s *Startup) CompleteIdentity(ctx context.Context, id datadir.Identity, log *wal.Log, engine Positions) (datadir.Identity, error) {
	if len(admission.Members(&id)) > 0 {
		return id, nil
	}
	var local localStores
	var err error
	if s.Mode == pdpb.SingleGroup {
		err = local.readSingle(engine)
	} else {
		err = local.readPD(log)
	}
	if err != nil {
		return id, fmt.Errorf("failed to read the members from the placement group's state: %w", err)
	}
	switch f := s.Flags; {
	case f.ClusterID() == id.ClusterID:
		id.Founders = s.listed()
	case len(local.members) > 0:
		for _, m := range local.members {
			id.Founders = append(id.Founders, pdpb.Store{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs})
		}
	case config.ClusterIDOf([]config.Member{{ID: uint64(id.StoreID)}}) == id.ClusterID:
		id.Founders = []pdpb.Store{{ID: id.StoreID, Name: id.Name, PeerURLs: types.URLs(f.InitialAdvertisePeerURLs).StringSlice()}}
	default:
		if id.Founders = s.foundersFromPeers(ctx, id.ClusterID); id.Founders == nil {
			return id, fmt.Errorf("%w; the directory does not list its members yet, so it needs the original flags for one more start", s.otherCluster(&id))
		}
	}
	id = admission.LearnStores(id, append(local.members, local.registered...), admission.Mutants{})
	if err := admission.CheckSelf(&id); err != nil {
		return id, err
	}
	return id, datadir.WriteIdentity(s.Flags.DataDir, id)
}

func (s *Startup) foundersFromPeers(ctx context.Context, clusterID uint64) []pdpb.Store {
	for r := range s.describePeers(ctx) {
		if peer, err := admission.Described(r.description); err == nil && peer.ClusterID == clusterID && len(peer.Founders) > 0 {
			return peer.Founders
		}
	}
	return nil
}

// localStores is what the local replica of pd says about the stores, without running it.
type localStores struct {
	members []pdpb.Store // by id
	// registered are registrations in the log. Even an uncommitted one proves that the store has started.
	registered []pdpb.Store
}

func (l *localStores) readMachine(state []byte) error {
	if len(state) == 0 {
		return nil
	}
	m, err := pd.LoadMachine(state, order.Mutants{})
	if err == nil {
		l.members = m.Directory().Stores
	}
	return err
}

func (l *localStores) readSingle(engine Positions) error {
	positions, err := engine.Positions()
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

func (l *localStores) readPD(log *wal.Log) error {
	if !slices.Contains(log.Groups(), raftid.PDGroup) {
		return nil
	}
	group := log.Group(raftid.PDGroup)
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
			if err := l.readEntry(e); err != nil {
				return err
			}
		}
		next += uint64(len(entries))
	}
	return nil
}

func (l *localStores) readEntry(raw *raftpb.Entry) error {
	if raw.GetType() != raftpb.EntryNormal || len(raw.GetData()) == 0 {
		return nil
	}
	e, err := pd.DecodeEntry(raw.GetData())
	switch {
	case err != nil:
		return err
	case e.Bootstrap != nil && len(l.members) == 0:
		l.members = e.Bootstrap.Stores
	case e.Cut != nil:
		for _, event := range e.Cut.Events {
			if event.Kind == order.EventRegisterStore {
				l.registered = append(l.registered, event.Store)
			}
		}
	}
	return nil
}
