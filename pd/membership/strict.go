package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// HealthInterval is how long a member must have been connected to count as healthy, as in etcd.
const HealthInterval = 5 * time.Second

// Connected returns for how long the local member has been connected to another one, and false if it is not.
type Connected func(raftid.StoreID) (time.Duration, bool)

// CheckStrict makes the checks of etcd's --strict-reconfig-check on the member self, which received the request.
// They depend on its connections, so the command must carry the table's version. Errors wrap a pdpb.Refusal.
func CheckStrict(c *pdpb.Cluster, cmd *pdpb.Command, self raftid.StoreID, connected Connected) error {
	var voters, started, healthy int
	var unhealthy []*pdpb.Member
	for i := range c.Members {
		m := &c.Members[i]
		if m.State == pdpb.MemberLearner || m.Leaving {
			continue
		}
		voters++
		if m.Started {
			started++
		}
		if age, up := connected(m.ID); m.ID == self || up && age >= HealthInterval {
			healthy++
		} else {
			unhealthy = append(unhealthy, m)
		}
	}
	target, known := c.Member(cmd.Member)
	switch cmd.Kind {
	case pdpb.AddMember:
		switch {
		case voters == 1: // a sole member may always grow
		case !cmd.Learner && started < raftid.Quorum(voters+1):
			return pdpb.RefusedNotEnoughStarted
		case healthy < raftid.Quorum(voters+1):
			return unhealthyError(unhealthy, connected)
		}
	case pdpb.PromoteMember:
		if target.State == pdpb.MemberLearner && started+1 < raftid.Quorum(voters+1) {
			return pdpb.RefusedNotEnoughStarted
		}
	case pdpb.RemoveMember:
		// Abandoned joins can outnumber the started members, and must then still be removable.
		if !known || target.State == pdpb.MemberLearner || target.Leaving || isUnstartedJoiner(&target) {
			break
		}
		if target.Started {
			started--
		}
		if started < raftid.Quorum(voters-1) {
			return pdpb.RefusedNotEnoughStarted
		}
		if _, up := connected(target.ID); (up || target.ID == self) && healthy-1 < raftid.Quorum(voters-1) {
			return unhealthyError(unhealthy, connected)
		}
	}
	return nil
}

// unstartedJoinersMax keeps a user who may only join from growing the member table without bound. Further nodes wait.
const unstartedJoinersMax = 32

func isUnstartedJoiner(m *pdpb.Member) bool { return m.State == pdpb.MemberPromoting && !m.Started }

// CheckJoin is CheckStrict for a running node that adds itself. Members that are still joining do not count, so several
// can join at once and one that has died blocks no other. No group depends on a member before it has caught up.
func CheckJoin(c *pdpb.Cluster, cmd *pdpb.Command, self raftid.StoreID, connected Connected) error {
	if count(c, isUnstartedJoiner) >= unstartedJoinersMax {
		return fmt.Errorf("%w: %d members were added and have not started; remove those that never will", pdpb.RefusedNotEnoughStarted, unstartedJoinersMax)
	}
	settled := clone(c)
	settled.Members = slices.DeleteFunc(settled.Members, func(m pdpb.Member) bool { return m.State == pdpb.MemberPromoting })
	return CheckStrict(settled, cmd, self, connected)
}

// SettlingError is a refusal that will end by itself: every member is connected, but some only just.
type SettlingError struct{ error }

func (e SettlingError) Unwrap() error { return e.error }

func unhealthyError(members []*pdpb.Member, connected Connected) error {
	var names []string
	allUp := true
	for _, m := range members {
		_, up := connected(m.ID)
		names, allUp = append(names, cmp.Or(m.Name, m.ID.String())), allUp && up
	}
	err := fmt.Errorf("%w: the new quorum depends on members %v, which are down or connected for less than %s", pdpb.RefusedUnhealthy, names, HealthInterval)
	if allUp {
		return SettlingError{err}
	}
	return err
}
