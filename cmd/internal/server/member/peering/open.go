package peering

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/version"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// Startup is what a node knows before it has an identity.
type Startup struct {
	Flags *config.Config
	Mode  pdpb.Mode
	// Restored is the snapshot that the data directory was restored from, or nil.
	Restored *pdpb.Restored
	// Cluster is set if the restore recorded the founders. It replaces the cluster flags, as in etcd.
	Cluster *datadir.InitialCluster
	// Recovered is set if an offline recovery made the data directory.
	Recovered bool
	// WALMoved is for Check: the WAL exists, but the link to it has yet to be updated.
	WALMoved bool
	// Dial holds the settings for connecting to peers.
	Dial transport.Config
	// Introductions serves only introductions at the peer URLs, until stop is called.
	Introductions func(respond transport.Responder) (stop func() error)
	// Patience is how long a joining node retries: a peer may not have applied its addition yet.
	Patience time.Duration
}

// Open returns the identity of the locked data directory, and counts the start. The cluster flags count only if
// the directory has no identity yet (N4). The identity has promised LevelMin, so the caller may write all its formats.
func (s *Startup) Open(ctx context.Context) (datadir.Identity, error) {
	stored, complete, err := s.inspect(ctx)
	var id datadir.Identity
	if stored != nil {
		id = *stored
	}
	if err == nil && !complete {
		id, err = s.create(ctx, id)
	}
	if err != nil {
		return id, err
	}
	if err := s.checkRecovered(ctx, &id); err != nil {
		return id, err
	}
	if id.Claim == 0 {
		id.Terms = s.terms(id.Mode)
	}
	id, err = s.completeIdentity(ctx, id)
	if err != nil {
		return id, err
	}
	if id.Format < pdpb.LevelMin || stored != nil && stored.Release == "" {
		if err := s.awaitUpgrade(ctx, &id); err != nil {
			return id, err
		}
	}
	id.Format, id.Release = max(id.Format, pdpb.LevelMin), version.Release
	s.logIgnoredMode(&id)
	id.Forced = s.Flags.ForceNewCluster
	id.CountStart(rand.Uint64())
	id.History = id.History.Start(time.Now())
	return id, datadir.WriteIdentity(s.Flags.DataDir, id)
}

// inspect compares the flags with the data directory, and changes nothing. Unless the stored identity is complete, the
// start has to create one.
func (s *Startup) inspect(ctx context.Context) (stored *datadir.Identity, complete bool, err error) {
	dir := s.Flags.DataDir
	stored, err = datadir.ReadIdentity(dir)
	if err != nil {
		return nil, false, err
	}
	switch unused := datadir.CheckUnused(dir); {
	case stored == nil && unused != nil:
		return nil, false, unused
	case stored == nil && s.Restored != nil && !datadir.HasState(dir):
		return nil, false, fmt.Errorf("data directory %s was restored, but its %s folder is gone: bring it back, or move the directory aside and restore again or replace the member", dir, datadir.StateDir)
	case stored == nil:
		return nil, false, nil
	case stored.Joining && unused == nil && (s.bootstrapping(stored) || stored.Claim != 0):
		return stored, false, nil // the first start failed before there was a log to vote in
	}
	s.logIgnoredJoin(stored)
	return stored, true, s.check(ctx, stored)
}

func (s *Startup) logIgnoredMode(id *datadir.Identity) {
	if id.Converted() && s.Flags.SingleGroup {
		s.Flags.Log().Warn("ignoring --single-group: the cluster was converted to multi-group mode; remove the flag")
	}
}

// checkRestoredFor refuses a directory that was restored for another founder.
func (s *Startup) checkRestoredFor() error {
	for _, m := range s.Cluster.Founders {
		if m.Name == s.Flags.Name && m.ID != s.Cluster.Self {
			return fmt.Errorf("data directory %s was restored for member %s, not for %s: restore it with this member's --name", s.Flags.DataDir, s.Cluster.Self, m.Name)
		}
	}
	return nil
}

// bootstrapping reports whether the flags made an identity, and its cluster may not exist yet. Release 0.2 marks a
// recovered directory only by its format.
func (s *Startup) bootstrapping(id *datadir.Identity) bool {
	return id.Joining && id.Table == nil && !s.Recovered && id.Format != pdpb.LevelMembership
}

func (s *Startup) terms(mode string) string { return datadir.Terms(mode, s.Restored) }

// listed returns --initial-cluster, by id.
func (s *Startup) listed() []pdpb.Store {
	var stores []pdpb.Store
	for _, m := range s.Flags.Members() {
		stores = append(stores, pdpb.Store{ID: raftid.StoreID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return stores
}

func (s *Startup) create(ctx context.Context, previous datadir.Identity) (datadir.Identity, error) {
	f := s.Flags
	if c := s.Cluster; c != nil {
		if err := s.checkRestoredFor(); err != nil {
			return previous, err
		}
		return s.founder(*c, previous), nil
	}
	if err := s.validateCluster(ctx); err != nil {
		return previous, err
	}
	if f.Join.Enabled() {
		return s.selfJoin(ctx, previous)
	}
	// A restored directory founds a cluster whatever the state flag says, as in etcd.
	if !f.NewCluster() && s.Restored == nil {
		return s.join(ctx, s.applicant(previous.Claim), s.listedPeers())
	}
	if err := s.checkCofounder(ctx); err != nil {
		return previous, err
	}
	return s.founder(datadir.InitialCluster{ID: f.ClusterID(), Self: raftid.StoreID(f.MemberID()), Founders: s.listed()}, previous), nil
}

func (s *Startup) founder(c datadir.InitialCluster, previous datadir.Identity) datadir.Identity {
	id := datadir.Identity{
		Format: pdpb.LevelMin, ClusterID: c.ID, StoreID: c.Self, Name: s.Flags.Name,
		Mode: s.Mode.String(), Starts: previous.Starts, Joining: true, Founders: c.Founders,
	}
	if len(c.Founders) == 1 && !datadir.BeganWithData(s.terms(id.Mode)) {
		id.Founded = time.Now()
	}
	return id
}

const neverMemberHint = "; if this node never was a member of a cluster, move the directory aside"

func (s *Startup) check(ctx context.Context, id *datadir.Identity) error {
	f := s.Flags
	if err := admission.CheckSelf(id); errors.Is(err, admission.ErrRemoved) {
		return fmt.Errorf(`%w; data-dir used by this member must be removed: move %s aside; %s`, err, f.DataDir, admission.JoinAdvice)
	} else if err != nil {
		return err
	}
	hint := ""
	if id.Joining {
		hint = neverMemberHint
	}
	// Flags that change during a bootstrap are probably a correction, which must not be ignored silently.
	bootstrapping := s.bootstrapping(id) && f.NewCluster() && s.Cluster == nil
	switch {
	case bootstrapping && id.ClusterID != f.ClusterID():
		return fmt.Errorf("%w%s", s.otherCluster(id), hint)
	case bootstrapping && uint64(id.StoreID) != f.MemberID():
		return fmt.Errorf("data directory %s belongs to member %s (%s), but the flags describe member %x: correct --name and the peer URLs, or name another --data-dir%s", f.DataDir, id.StoreID, id.Name, f.MemberID(), hint)
	case id.Name != f.Name:
		f.Log().Warn("data directory was created under another member name", zap.String("created-as", id.Name), zap.String("name", f.Name))
	}
	return cmp.Or(s.checkMode(ctx, id), s.checkOwner(id), s.checkLogExists(id))
}

// checkLogExists refuses an identity whose log was deleted: peers would admit it, and it could vote twice (N0).
// This must precede opening the log, which creates an empty one.
func (s *Startup) checkLogExists(id *datadir.Identity) error {
	registered := slices.ContainsFunc(admission.Members(id), func(m pdpb.Member) bool { return m.ID == id.StoreID && len(m.ClientURLs) > 0 })
	if id.Joining || id.Claim != 0 && !registered {
		return nil // the first start may have ended before it created the log
	}
	if s.WALMoved {
		return nil
	}
	dir := filepath.Join(s.Flags.DataDir, datadir.WALDir)
	switch _, err := os.ReadDir(dir); {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case err != nil || !datadir.HasWAL(s.Flags.DataDir):
		return fmt.Errorf("the log in %s is gone, and with it this member's votes and acknowledged writes: bring it back as it was, or %s", dir, admission.ReplaceAdvice(id.StoreID, id.Name))
	}
	return nil
}

// checkOwner refuses a directory that was copied to another member's machine, where it would run beside the
// original. Neither a new name nor a reused URL alone shows that: the cached table may predate a member update.
func (s *Startup) checkOwner(id *datadir.Identity) error {
	f := s.Flags
	if f.Name == id.Name {
		return nil
	}
	for _, m := range admission.Members(id) {
		for _, u := range f.InitialAdvertisePeerURLs {
			if m.ID != id.StoreID && slices.Contains(m.PeerURLs, u.String()) {
				return fmt.Errorf("data directory %s belongs to member %s (%s), but the flags describe member %s: correct --name and the peer URLs, name another --data-dir, or %s",
					f.DataDir, id.StoreID, id.Name, m.ID, admission.ReplaceAdvice(m.ID, m.Name))
			}
		}
	}
	return nil
}

func (s *Startup) otherCluster(id *datadir.Identity) error {
	return fmt.Errorf("data directory %s belongs to cluster %x, but --initial-cluster and --initial-cluster-token describe cluster %x: correct the flags, or name another --data-dir",
		s.Flags.DataDir, id.ClusterID, s.Flags.ClusterID())
}
