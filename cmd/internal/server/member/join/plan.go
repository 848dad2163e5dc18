package join

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
)

// Candidate is a node without data that wants to become a member.
type Candidate struct {
	Name string
	// PeerURLs are sorted.
	PeerURLs []string
	// AfterRemoval allows the name of a removed member.
	AfterRemoval bool
}

// find returns the member that was added for the candidate and has not started, or nil if one must be added. An
// operator, a replacement or an interrupted attempt may have added it.
func (c *Candidate) find(members []*pb.Member) (*pb.Member, error) {
	for _, m := range members {
		if !started(m) && slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), c.PeerURLs) {
			return m, nil
		}
	}
	for _, m := range members {
		sharesURL := slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(c.PeerURLs, u) })
		switch {
		case sharesURL && started(m):
			return nil, &admission.LostDataError{Member: raftid.StoreID(m.ID), Name: m.Name}
		case sharesURL:
			return nil, fmt.Errorf("member %x was added with the peer URLs %q, but this node advertises %q: correct --initial-advertise-peer-urls", m.ID, m.PeerURLs, c.PeerURLs)
		case m.Name == c.Name:
			return nil, fmt.Errorf(`the cluster has a member named %q at %q: choose another --name; if this node is to take its place, run "braid store replace %s" with this node's peer URL first`,
				c.Name, m.PeerURLs, notation.ShellWord(c.Name))
		case !started(m) && reserves(raftid.StoreID(m.ID), c.Name):
			return nil, fmt.Errorf(`another node is joining under the name %q at %q: choose another --name; if that join was abandoned, run "etcdctl member remove %x" first`,
				c.Name, m.PeerURLs, m.ID)
		}
	}
	return nil, nil
}

// checkNotRemoved keeps a machine that was removed and wiped from returning when it next boots.
func (c *Candidate) checkNotRemoved(removed []*adminpb.Store) error {
	for _, s := range removed {
		if s.Name == c.Name && !c.AfterRemoval {
			return fmt.Errorf("member %q (%x) was removed from the cluster, and does not rejoin by itself: to add it again, start it once with --join-after-removal", s.Name, s.Id)
		}
	}
	return nil
}

func started(m *pb.Member) bool { return len(m.ClientURLs) > 0 }

// Cluster is where the members of a cluster listen for peers.
type Cluster struct {
	ID       uint64
	PeerURLs []string
}

// clusterOf leaves out the members that have not started, because they cannot describe the cluster.
func clusterOf(list *pb.MemberListResponse) Cluster {
	c := Cluster{ID: list.Header.GetClusterId()}
	for _, m := range list.Members {
		if started(m) {
			c.PeerURLs = append(c.PeerURLs, m.PeerURLs...)
		}
	}
	return c
}
