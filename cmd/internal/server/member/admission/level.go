package admission

import (
	"fmt"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Support is what a member last said about cluster versions. The zero value means that it has not been heard.
type Support struct {
	Max, Promised pdpb.Level
	Hold          bool
}

// Participant is a member as the store that drives an upgrade sees it.
type Participant struct {
	pdpb.Member
	Support
	Alive bool
}

// Step is the next action of an upgrade.
type Step int

const (
	// Wait means that other members have yet to act.
	Wait Step = iota
	// Promise means that this store makes the level its identity's format, which older releases refuse to open.
	// From then on it also refuses their connections.
	Promise
	// Raise means that the level can be ordered.
	Raise
)

// Obstacle is the reason why a member holds back the cluster version.
type Obstacle string

// Only an operator can remove Held and OldRelease.
const (
	Held        Obstacle = "runs with --hold-cluster-version; restart it without that flag"
	OldRelease  Obstacle = "runs an older release; upgrade it"
	Unreachable Obstacle = "is unreachable; start it with this release, or remove it"
	NoPromise   Obstacle = "has not confirmed the new version yet"
)

// LevelError names a member that holds back the cluster version.
type LevelError struct {
	Level    pdpb.Level
	Member   raftid.StoreID
	Name     string
	Obstacle Obstacle
}

func (e *LevelError) Error() string {
	return fmt.Sprintf("cluster version %d is required, but member %s (%s) %s", e.Level, e.Member, e.Name, e.Obstacle)
}

// CheckSupport refuses a peer whose release is too old for the level that this store has promised (V2).
func CheckSupport(peer raftid.StoreID, supported, promised pdpb.Level) error {
	if supported < promised {
		return fmt.Errorf("member %s runs a release that does not support cluster version %d: upgrade it", peer, promised)
	}
	return nil
}

// NextStep decides how self advances the cluster to a level (V2). Wait comes with the reason.
//
// A member that has never started is exempt: should it appear with an older release, those who have promised refuse it.
func NextStep(self raftid.StoreID, level pdpb.Level, members []Participant) (Step, *LevelError) {
	var unreachable, unpromised *LevelError
	promised := false
	for _, m := range members {
		because := func(o Obstacle) *LevelError { return &LevelError{level, m.ID, m.Name, o} }
		switch {
		case m.Promised >= level:
			promised = promised || m.ID == self
		case !m.Alive && !m.Started && m.Max == 0:
		case !m.Alive || m.Max == 0:
			unreachable = because(Unreachable)
		case m.Max < level:
			return Wait, because(OldRelease)
		case m.Hold:
			return Wait, because(Held)
		default:
			unpromised = because(NoPromise)
		}
	}
	switch {
	case unreachable != nil:
		return Wait, unreachable
	case !promised:
		return Promise, nil
	case unpromised != nil:
		return Wait, unpromised
	}
	return Raise, nil
}

// Replicas chooses N1's r for a cluster whose regions were bootstrapped with the given number of peers. Raising the
// level never drops a copy. Nor does it add any where the regions are spread over more than three members, because
// they may not fit. A single group has every member as a peer whatever r is, so its peers say nothing about r.
func Replicas(mode pdpb.Mode, members, peers, configured int) int {
	if mode == pdpb.SingleGroup {
		return configured
	}
	if peers >= 3 && peers < members {
		return peers
	}
	return max(configured, peers|1)
}
