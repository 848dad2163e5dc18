package survey

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/store"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

// Gate decides whether a starting node may serve diagnostics.
type Gate struct {
	cfg    GateConfig
	logged loggedUsers // as of this start
}

// GateConfig is what a Gate needs from its node.
type GateConfig struct {
	Joining         bool // the node has not completed its first start
	InitialMode     pdpb.Mode
	ElectionTimeout time.Duration
	Oracle          *oracle.Oracle
	Store           *store.Store
	Raft            *raftstore.Store
	WAL             *wal.Log
}

// NewGate must be called before the Raft groups start.
func NewGate(cfg GateConfig) *Gate { return &Gate{cfg, readLoggedUsers(cfg.WAL, cfg.InitialMode)} }

// Check returns nil if a starting node may authorize diagnostics by its own copy of the users. A missing
// or outdated copy could say that authentication is off, so it must be the newest that the node can get.
func (g *Gate) Check(waited time.Duration) error {
	c := &g.cfg
	if leader, _ := c.Oracle.Leader(); leader != 0 || waited < c.ElectionTimeout {
		return errors.New("the node is starting; try again, or ask another member")
	}
	if c.Joining {
		return errors.New("the node has not joined a cluster yet; its log says what it is waiting for")
	}
	group, applied, undecided := raftid.PDGroup, uint64(0), false
	if r := c.Oracle.PDReplica(); r != nil {
		status := r.Status()
		applied, undecided = status.Applied, status.Undecided
	} else if r := c.Store.ReplicaStatus(raftid.FirstRegion); r != nil && !c.Oracle.MultiGroup() {
		group, applied = raftid.FirstRegion, r.Applied()
	}
	if applied == 0 || c.Oracle.RegionsVersion() == 0 {
		return errors.New("the node has no quorum and no copy of the cluster's metadata; ask a member of the placement group")
	}
	// An undecided early cut ends the replay. It changes no users, and no cut is committed behind it.
	if st, ok := c.Raft.Status(group); !ok || applied < st.Committed && !undecided {
		return errors.New("the node is replaying its log; try again")
	}
	if fence, _ := c.Oracle.Settings.Settings(); fence < g.logged.fence {
		return errors.New("the node has no quorum, and cannot authorize requests because its log ends with an unconfirmed change of users")
	}
	return g.logged.err
}

// loggedUsers is the newest change of users past the stored commit index. That index is written only with the next
// entry, so a restarted node may have forgotten that such a change was acknowledged.
type loggedUsers struct {
	fence pdpb.Fence
	err   error
}

func readLoggedUsers(log *wal.Log, initial pdpb.Mode) (u loggedUsers) {
	for _, id := range log.Groups() {
		if id != raftid.PDGroup && (id != raftid.FirstRegion || initial != pdpb.SingleGroup) {
			continue
		}
		g := log.Group(id)
		for i := max(g.Hard().Commit+1, g.FirstIndex()); i <= g.LastIndex(); i++ {
			entries, err := g.Entries(i, i+1, 0)
			if err == nil {
				err = u.add(id, entries[0])
			}
			if err != nil {
				return loggedUsers{err: fmt.Errorf("failed to read entry %d of group %d: %w", i, id, err)}
			}
		}
	}
	return u
}

func (u *loggedUsers) add(group raftid.GroupID, e *raftpb.Entry) (err error) {
	var entry *pd.Entry
	switch command, isCommand := regionpb.DecodeMeta(e.Data); {
	case e.GetType() != raftpb.EntryNormal || len(e.Data) == 0:
	case group == raftid.PDGroup:
		entry, err = pd.DecodeEntry(e.Data)
	case isCommand:
		_, entry, err = pd.DecodeCommand(command)
	}
	if err != nil || entry == nil || entry.Cut == nil {
		return err
	}
	for _, event := range entry.Cut.Events {
		if slices.ContainsFunc(event.Settings, auth.AffectsAccess) {
			u.fence = max(u.fence, event.Fence)
		}
	}
	return nil
}
