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

// An Upgrade decides when a store whose directory is below LevelMin may promise that level. The promise locks older
// releases out, so it needs evidence that they no longer run the cluster: a member that has promised already, or a
// quorum of PD that is waiting with this release.
type Upgrade struct {
	id       *datadir.Identity
	voters   []raftid.StoreID
	waiting  map[raftid.StoreID]bool
	promised bool
	older    error
}

// NewUpgrade takes the store's identity, which must list the members, and the voters of PD.
func NewUpgrade(id *datadir.Identity, voters []raftid.StoreID) *Upgrade {
	return &Upgrade{id: id, voters: voters, waiting: map[raftid.StoreID]bool{id.StoreID: true}}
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
	default:
		peer, err := Described(d)
		if err == nil {
			u.noteLevel(name, peer.Format)
		}
	}
}

// NoteStatus takes in the status of a running member that has called.
func (u *Upgrade) NoteStatus(s *admissionpb.Status) {
	for _, m := range Members(u.id) {
		if SameCluster(u.id, s) && uint64(m.ID) == s.StoreId {
			u.noteLevel(m.Name, pdpb.Level(s.LevelPromised))
		}
	}
}

// NoteFailure takes in the error of a request for a peer's description. Only the first release refuses that request.
func (u *Upgrade) NoteFailure(name string, err error) {
	if errors.Is(err, transport.ErrOldRelease) {
		u.noteLevel(name, pdpb.LevelStatic)
	}
}

func (u *Upgrade) noteLevel(name string, level pdpb.Level) {
	if level >= pdpb.LevelMin {
		u.promised = true
		return
	}
	u.older = oldLevelError(name, level)
}

// Decide reports whether the store may promise, or why it must stop. Every member must have been asked first.
func (u *Upgrade) Decide() (promise bool, err error) {
	switch {
	case u.promised: // the way back is closed already
		return true, nil
	case u.older != nil:
		return false, u.older
	}
	waiting, quorum := u.Progress()
	return waiting >= quorum, nil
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

func oldLevelError(name string, level pdpb.Level) error {
	return fmt.Errorf("member %s runs an older release at cluster version %d, and this release needs version %d: "+
		"upgrade all members to 0.8 and run them without --hold-cluster-version, or stop them all before you start this release",
		name, level, pdpb.LevelMin)
}
