package admission

import (
	"errors"
	"fmt"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// ErrHeld refuses a start that would end a rollback which the operator has asked to keep.
var ErrHeld = fmt.Errorf("this release needs cluster version %d, and --hold-cluster-version keeps the data directory below it: "+
	"remove the flag, or keep the previous release", pdpb.LevelMin)

// An Upgrade decides whether a store may take over a directory from an earlier release. It must not while a member runs
// a release before 0.9, because the two cannot work together.
//
// A directory below LevelMin must also promise that level. The promise locks older releases out, so it needs evidence
// that they no longer run the cluster: a member that has promised already, or a quorum of PD that is waiting with this
// release.
type Upgrade struct {
	id       *datadir.Identity
	voters   []raftid.StoreID
	waiting  map[raftid.StoreID]bool
	promised bool  // a member has promised LevelMin
	upgraded bool  // a member runs a release after 0.9, and so refuses the older ones already
	older    error // names a member that runs a release before 0.9
}

// NewUpgrade takes the store's identity, which must list the members, and the voters of PD.
func NewUpgrade(id *datadir.Identity, voters []raftid.StoreID) *Upgrade {
	return &Upgrade{id: id, voters: voters, waiting: map[raftid.StoreID]bool{id.StoreID: true}, promised: id.Format >= pdpb.LevelMin}
}

// Describe returns what the store tells its peers while it waits.
func (u *Upgrade) Describe() *admissionpb.Description {
	d := Describe(u.id)
	d.Waiting = uint64(u.id.StoreID)
	return d
}

// NoteDescription takes in the description of a peer, which errors call by the given name.
func (u *Upgrade) NoteDescription(name string, d *admissionpb.Description) {
	switch {
	case d.GetClusterId() != u.id.ClusterID || d.GetTerms() != u.id.Terms:
	case d.Waiting != 0:
		u.waiting[raftid.StoreID(d.Waiting)] = true
	case IsOldRelease(d):
		u.older = OldReleaseError("member " + name)
	default:
		u.promised = true
		u.upgraded = u.upgraded || d.Release != ""
	}
}

// NoteStatus takes in the status of a running member that has called. A status does not tell 0.8 from 0.9.
func (u *Upgrade) NoteStatus(s *admissionpb.Status) {
	for _, m := range Members(u.id) {
		switch {
		case !SameCluster(u.id, s) || uint64(m.ID) != s.StoreId:
		case pdpb.Level(s.LevelPromised) < pdpb.LevelMin:
			u.older = OldReleaseError("member " + m.Name)
		default:
			u.promised = true
		}
	}
}

// NoteFailure takes in the error of a request for a peer's description. Release 0.1 does not know that request. In a
// cluster that has left it behind, the error only means that another service has taken the peer's address.
func (u *Upgrade) NoteFailure(name string, err error) {
	if errors.Is(err, transport.ErrOldRelease) && u.id.Format < pdpb.LevelMin {
		u.older = OldReleaseError("member " + name)
	}
}

// Decide reports whether the store may go on, or why it must stop. Every member must have been asked first.
func (u *Upgrade) Decide() (proceed bool, err error) {
	if u.older != nil && !u.upgraded {
		return false, u.older
	}
	waiting, quorum := u.Progress()
	return u.promised || waiting >= quorum, nil
}

// Progress returns how many voters of PD are known to wait, and how many are needed.
func (u *Upgrade) Progress() (waiting, quorum int) {
	for _, id := range u.voters {
		if u.waiting[id] {
			waiting++
		}
	}
	return waiting, raftid.Quorum(len(u.voters))
}

// IsOldRelease reports whether a description comes from a release before 0.9.
func IsOldRelease(d *admissionpb.Description) bool { return d.GetLevelPromised() == 0 }

// UpgradeAdvice is for a node that cannot work with its peers because they run a release before 0.9.
const UpgradeAdvice = "upgrade all members to 0.9 first, or stop them all before you start this release"

// OldReleaseError refuses to work with a member, such as "member n1", that runs a release before 0.9.
func OldReleaseError(member string) error {
	return fmt.Errorf("%s %w: %s", member, transport.ErrOldRelease, UpgradeAdvice)
}
