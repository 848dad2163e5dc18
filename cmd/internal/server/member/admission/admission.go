// Package admission decides which stores may take part in a cluster: who has lost its data (N0), which member a
// joining node is (N4), which member table counts (N5), which process is a member (N8), which generation goes on
// (N9, N10), and when the cluster version rises (V1, V2).
//
// Its functions are pure. They take the store's identity and return the next one, which the caller must make
// durable before acting on it. Package peering does that, and carries the messages.
package admission

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// ErrRemoved stops a node whose removal is recorded. The text is etcd's.
var ErrRemoved = errors.New("the member has been permanently removed from the cluster")

// LostDataError reports a member that has forgotten votes and acknowledged writes.
type LostDataError struct {
	Member raftid.StoreID
	// Name is the member's, if it is known.
	Name string
	// OldCopy distinguishes a directory that has run as the member from a new one.
	OldCopy bool
	// Restored is set if a restore made the directory. The peer that knows another may be left from an earlier restore.
	Restored bool
}

func (e *LostDataError) Error() string {
	what, first := "has already been bootstrapped with another data directory", "start it with that --data-dir"
	if e.OldCopy {
		what = "has an outdated copy of its data directory"
		first = "if this is a copy and the member runs elsewhere, leave it stopped; otherwise keep this directory, and use the member's current --data-dir"
	}
	last := `stop all members and run "braid recover" on the directory with the writes to keep`
	if e.Restored {
		what += ", or a peer is left from an earlier restore"
		last += ", or restore all into new directories with a new --initial-cluster-token"
	}
	return fmt.Sprintf("member %s %s: %s; failing that, if the others have a quorum, %s; if they have none, %s", e.Member, what, first, ReplaceAdvice(e.Member, e.Name), last)
}

// ReplaceAdvice tells an operator how to replace a member that has lost data. The name may be empty.
func ReplaceAdvice(member raftid.StoreID, name string) string {
	return fmt.Sprintf(`run "braid store replace %s" (or "etcdctl member remove %s" and "etcdctl member add"), and start it on an empty data directory with --join`,
		notation.ShellWord(cmp.Or(name, member.String())), member)
}

// CheckSelf returns the recorded reason why this store must not run, or nil.
func CheckSelf(id *datadir.Identity) error {
	switch {
	case id.Table != nil && id.Table.IsRemoved(id.StoreID):
		return ErrRemoved
	case id.Displaced != datadir.ForeignMember{}:
		return displacedError(id)
	case id.Outdated:
		return &LostDataError{Member: id.StoreID, OldCopy: !id.Joining, Restored: IsRestored(id)}
	}
	return nil
}

// AdmitEmpty decides whether a store without history may connect. One that is known to have started could vote
// twice in a term, or help elect a leader that lacks committed entries (N0).
func AdmitEmpty(id *datadir.Identity, store raftid.StoreID) error {
	if _, started := id.Started[store]; started {
		return &LostDataError{Member: store}
	}
	return nil
}

// Status describes this store to a peer that is known to have the given version of the member table.
func Status(id *datadir.Identity, hold bool, to raftid.StoreID, tableVersion uint64) *admissionpb.Status {
	s := &admissionpb.Status{
		ClusterId: id.ClusterID, StoreId: uint64(id.StoreID), Terms: id.Terms, Joining: id.Joining,
		LevelMax: uint32(pdpb.LevelMax), LevelPromised: uint32(id.Format), Hold: hold,
		Ancestors: id.Lineage.Ancestors, FormerUrls: id.Lineage.FormerURLs,
	}
	for _, r := range id.Runs {
		s.Runs = append(s.Runs, &admissionpb.Run{Start: r.Start, Id: r.ID})
	}
	if r, started := id.Started[to]; started {
		s.RecipientRun = &admissionpb.Run{Start: r.Start, Id: r.ID}
	}
	if id.Table != nil {
		if s.TableVersion = id.Table.Version; s.TableVersion > tableVersion {
			s.Table = id.Table.Append(nil)
		}
	}
	return s
}

// SameCluster reports whether a status comes from this cluster. The terms tell it from a restored or recovered
// cluster with the same ids (U2).
func SameCluster(id *datadir.Identity, s *admissionpb.Status) bool {
	return s.GetClusterId() == id.ClusterID && s.GetTerms() == id.Terms
}

// Meet takes in a peer's status. An error forbids the connection; the returned identity counts in either case.
//
// A run is recorded only from a response, so that a copy cannot make the real member look outdated merely by calling.
func Meet(id datadir.Identity, s *admissionpb.Status, contact Contact) (datadir.Identity, error) {
	peer := raftid.StoreID(s.GetStoreId())
	if !SameCluster(&id, s) {
		return id, nil // the handshake refuses it
	}
	var runs []datadir.Run
	for _, r := range s.Runs {
		runs = append(runs, runOf(r))
	}
	if seen, started := id.Started[peer]; started && (s.Joining || !continues(runs, seen)) {
		return id, &LostDataError{Member: peer, OldCopy: !s.Joining}
	}
	if s.RecipientRun != nil && (id.Joining || !continues(id.Runs, runOf(s.RecipientRun))) {
		// The peer may be left over from an earlier cluster with the same flags, and must not stop all members
		// of this one. A store that needs other voters is checked by them.
		if !id.Joining && !isMember(&id, peer) && hasOtherVoter(&id) {
			return id, fmt.Errorf("store %s knew member %s with another data directory: the store belongs to an earlier cluster, or that directory is outdated", peer, id.StoreID)
		}
		if err := checkReached(&id, s, contact); err != nil {
			return id, err
		}
		id.Outdated = true
		return id, CheckSelf(&id)
	}
	if len(s.Table) > 0 {
		table, err := pdpb.DecodeCluster(s.Table)
		if err != nil {
			return id, fmt.Errorf("invalid member table from member %s: %w", peer, err)
		}
		id = LearnTable(id, table)
	}
	if !isMember(&id, peer) {
		return id, nil
	}
	// After the table, which may have the member's new URL.
	if err := checkReached(&id, s, contact); err != nil {
		return id, err
	}
	if len(id.Lineage.Ancestors) == 0 {
		id.Lineage = datadir.Lineage{Ancestors: s.Ancestors, FormerURLs: s.FormerUrls}
	}
	if level := pdpb.Level(s.LevelPromised); level > pdpb.LevelMax {
		return id, fmt.Errorf("member %s requires cluster version %d, and member %s supports only %d: upgrade it", peer, level, id.StoreID, pdpb.LevelMax)
	}
	// The peer refuses older releases already, so holding the version could no longer allow a rollback.
	id.Format = max(id.Format, pdpb.Level(s.LevelPromised))
	if !s.Joining {
		var run datadir.Run
		if contact.Dialed {
			run = CurrentRun(s)
			id = recordAdvertised(id, peer, s.PeerUrls)
		}
		id = recordStart(id, peer, run)
	}
	return id, nil
}

// CurrentRun identifies the process that sent a status.
func CurrentRun(s *admissionpb.Status) datadir.Run {
	if len(s.GetRuns()) == 0 {
		return datadir.Run{}
	}
	return runOf(s.Runs[len(s.Runs)-1])
}

func runOf(r *admissionpb.Run) datadir.Run { return datadir.Run{Start: r.Start, ID: r.Id} }

// continues reports whether a directory with these runs can be the one on which seen ran. The count alone cannot
// tell: an old copy reaches the same count when it is started.
func continues(runs []datadir.Run, seen datadir.Run) bool {
	return len(runs) > 0 && runs[len(runs)-1].Start >= seen.Start &&
		!slices.ContainsFunc(runs, func(r datadir.Run) bool { return r.Start == seen.Start && r.ID != seen.ID })
}

// LearnTable adopts a committed member table if it is newer (N5).
func LearnTable(id datadir.Identity, table *pdpb.Cluster) datadir.Identity {
	if table == nil || id.Table != nil && table.Version <= id.Table.Version {
		return id
	}
	if id.Table != nil {
		for _, m := range id.Table.Members {
			if table.IsRemoved(m.ID) && m.Name != "" {
				names := map[raftid.StoreID]string{m.ID: m.Name}
				maps.Copy(names, id.RemovedNames)
				id.RemovedNames = names
			}
		}
	}
	id.Table, id.Format = table, max(id.Format, table.Level)
	id.Started = maps.Clone(id.Started)
	maps.DeleteFunc(id.Started, func(s raftid.StoreID, _ datadir.Run) bool { return table.IsRemoved(s) })
	for i := range table.Members {
		if m := &table.Members[i]; m.Started {
			id = recordStart(id, m.ID, datadir.Run{})
		}
	}
	return id
}

// LearnStores records which of a directory's stores have registered.
func LearnStores(id datadir.Identity, stores []pdpb.Store) datadir.Identity {
	for _, s := range stores {
		if len(s.ClientURLs) > 0 && isMember(&id, s.ID) {
			id = recordStart(id, s.ID, datadir.Run{})
		}
	}
	return id
}

func recordStart(id datadir.Identity, store raftid.StoreID, run datadir.Run) datadir.Identity {
	switch seen, started := id.Started[store]; {
	case store == id.StoreID:
		// A store clears Joining before it registers, so the registration came from another directory.
		id.Outdated = id.Outdated || id.Joining
	case !started || run.Start > seen.Start:
		next := make(map[raftid.StoreID]datadir.Run, len(id.Started)+1)
		maps.Copy(next, id.Started)
		next[store] = run
		id.Started = next
	}
	return id
}

func isMember(id *datadir.Identity, store raftid.StoreID) bool {
	return slices.ContainsFunc(Members(id), func(m pdpb.Member) bool { return m.ID == store })
}

func hasOtherVoter(id *datadir.Identity) bool {
	return slices.ContainsFunc(Members(id), func(m pdpb.Member) bool {
		return m.ID != id.StoreID && m.State == pdpb.MemberVoter && m.Started && !m.Leaving
	})
}

// Members lists the members by id: those of the table, or the founders at level 1.
func Members(id *datadir.Identity) []pdpb.Member {
	if id.Table != nil {
		return id.Table.Members
	}
	members := make([]pdpb.Member, len(id.Founders))
	for i, s := range id.Founders {
		_, started := id.Started[s.ID]
		members[i] = pdpb.Member{Store: s, Started: started || s.ID == id.StoreID && !id.Joining}
	}
	return members
}
