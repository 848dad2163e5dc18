package statefulset

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// contents classifies a data directory.
type contents int

const (
	empty contents = iota
	// joining: the first start ended before the cluster accepted the member. There is no log yet.
	joining
	// founding: the first start of the founder ended early.
	founding
	member
	// removed: the member has recorded its own removal.
	removed
	// restored: a restore or an offline recovery wrote it, and no first start has finished.
	restored
	// foreign: etcd's data or unknown files, which the node checks itself.
	foreign
)

// facts are all that a pod decides from.
type facts struct {
	peer Address

	volume              contents
	clusterID, memberID uint64
	// peerURLs are the member's URLs as its volume last knew them.
	peerURLs []string
	// founders is how many members a restored volume names, if any.
	founders int
	// cramped is a former member's directory that leaves no room for a new one, if there is any.
	cramped string
	// ran is set if a node has run in this pod, in an earlier container.
	ran bool

	// list is linearizable. It is nil if no member responded.
	list *pb.MemberListResponse
	// removedIDs are the members that the cluster has removed. They are fetched only for an unlisted member.
	removedIDs []uint64
	// allEmpty is set if every other pod says that it has no data and has seen no cluster.
	allEmpty bool
}

type action int

const (
	wait action = iota
	resume
	found
	setAside
	remove
	// enter starts the node with --join.
	enter
)

type step struct {
	action action
	// member is the one to remove.
	member uint64
	// reason says why the pod waits.
	reason string
}

func waitFor(format string, args ...any) step {
	return step{action: wait, reason: fmt.Sprintf(format, args...)}
}

const deleteClaim = "copy the volume, whose data may exist nowhere else, then delete this pod and its volume claim"

// next returns the pod's next step towards running a node.
func (f facts) next() step {
	switch {
	case f.volume == restored || f.volume == foreign || f.volume == founding:
		return f.nextBeforeFirstStart()
	case f.volume != empty:
		return f.nextWithData()
	case f.list != nil:
		return f.nextToJoin()
	case f.peer.Ordinal != 0:
		return waitFor("waiting for a cluster to join")
	case f.allEmpty:
		return step{action: found}
	}
	// A silent pod may hold data. A new cluster beside it would serve an empty store.
	return waitFor("waiting for a cluster to join, or for all pods to report empty volumes")
}

// sameClusterID does not prove that the data is the same: a recovery keeps the id, and a restore may repeat it.
func (f facts) sameClusterID() bool {
	return f.list != nil && f.list.Header.GetClusterId() == f.clusterID
}

// listed returns the cluster's entry for the volume's member, or nil.
func (f facts) listed() *pb.Member {
	i := slices.IndexFunc(f.list.GetMembers(), func(m *pb.Member) bool { return m.ID == f.memberID })
	if i < 0 || !f.sameClusterID() {
		return nil
	}
	return f.list.Members[i]
}

// nextBeforeFirstStart keeps a second cluster from starting behind the same Service.
func (f facts) nextBeforeFirstStart() step {
	switch m := f.listed(); {
	case m != nil && len(m.ClientURLs) == 0:
		// The other founders have started without this one.
	case f.list != nil:
		return waitFor("the volume would start a second cluster beside that of the other pods; to join them, %s; to replace them, back them up, then delete their claims and pods", deleteClaim)
	case f.volume != restored || f.founders > 1:
	case f.founders == 0 && f.peer.Ordinal != 0:
		return waitFor("only %s can start from a restore without --initial-cluster; to join it, %s", f.peer.Of(0).Pod(), deleteClaim)
	case !f.allEmpty:
		return waitFor("the volume was restored or recovered; waiting for all other pods to report empty volumes")
	}
	return step{action: resume}
}

func (f facts) nextWithData() step {
	m := f.listed()
	gone := f.volume == removed || f.sameClusterID() && slices.Contains(f.removedIDs, f.memberID)
	switch {
	case gone && f.ran:
		// A scale-down removes the member first and deletes the pod afterwards.
		return waitFor("this pod's member was removed; delete the pod to join again")
	case f.sameClusterID() && (gone || f.volume == joining):
		return step{action: setAside}
	case f.list != nil && !f.sameClusterID():
		return waitFor("the volume belongs to cluster %x, but the other pods to cluster %x; to join them, %s", f.clusterID, f.list.Header.GetClusterId(), deleteClaim)
	case f.list != nil && m == nil:
		return waitFor("the other pods do not know this volume's member %x, as after a restore or an offline recovery; to join them, %s", f.memberID, deleteClaim)
	case f.volume != member:
		return waitFor("waiting for a cluster to join")
	}
	urls := f.peerURLs
	if m != nil {
		urls = m.PeerURLs
	}
	// Peers could not dial such a node, and a rolling update would go on to the next.
	if !slices.Contains(urls, f.peer.String()) {
		return waitFor("the member's peer URLs are %v, not %s; undo the change of peer TLS, or run: etcdctl member update %x --peer-urls %s",
			urls, f.peer, f.memberID, f.peer)
	}
	return step{action: resume}
}

func (f facts) nextToJoin() step {
	for _, m := range f.list.Members {
		if f.peer.ordinalOf(m.PeerURLs) == f.peer.Ordinal {
			// Its votes were lost with the volume, so it must return under a new id (N0).
			return step{action: remove, member: m.ID}
		}
	}
	if f.cramped != "" {
		return waitFor("the volume has no room for a new member beside the former one's data in %s; enlarge it, or %s", f.cramped, deleteClaim)
	}
	return step{action: enter}
}
