package reshape

import (
	"context"
	"fmt"
	"strings"

	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/pdpb"
)

// Replacement is one run of `braid store replace`.
type Replacement struct {
	Name     string   // or id, of the dead member
	PeerURLs []string // of the new one; Start fills them in
	NoWait   bool     // for more than the removal of the dead member

	New    uint64                         // the new member's id
	Status *adminpb.ClusterStatusResponse // the latest

	old     uint64
	joinURL string
}

// Start has the cluster add the new member and remove the dead one.
func (r *Replacement) Start(ctx context.Context, c adminpb.AdminClient) error {
	pd, err := c.PDStatus(ctx, &adminpb.PDStatusRequest{})
	if err != nil {
		return err
	}
	old, err := find(pd, r.Name)
	if err != nil {
		return err
	}
	if err := checkQuorum(pd); err != nil {
		return err
	}
	resp, err := c.ReplaceStore(ctx, &adminpb.ReplaceStoreRequest{Store: old.Id, PeerUrls: r.PeerURLs})
	if err != nil {
		return err
	}
	r.old, r.New, r.PeerURLs, r.joinURL = old.Id, resp.Store, resp.PeerUrls, "URL"
	for _, s := range pd.Stores {
		if s.Alive && s.Id != r.New && len(s.ClientUrls) > 0 {
			r.joinURL = s.ClientUrls[0]
		}
	}
	r.Status, err = c.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	return err
}

// Instruction says how to start the new member.
func (r *Replacement) Instruction() string {
	return fmt.Sprintf("start the new member on an empty data directory, with its usual flags and --initial-advertise-peer-urls %s --join %s",
		strings.Join(r.PeerURLs, ","), r.joinURL)
}

// Observe describes what is happening, or returns "" once there is nothing more to wait for.
func (r *Replacement) Observe(st *adminpb.ClusterStatusResponse) (line string, copying bool) {
	r.Status = st
	s := StatusOf(st, r.New)
	switch removed := r.old == r.New || StatusOf(st, r.old) == nil; {
	case s == nil, removed && r.NoWait:
		return "", false
	case s.State == StateUnstarted && !r.NoWait:
		return "waiting; " + r.Instruction(), false
	case s.State == pdpb.MemberPromoting.String() && !s.Alive:
		return "waiting for the new member, which does not respond", false
	case s.State == pdpb.MemberPromoting.String():
		return fmt.Sprintf("the new member has %d region replica(s)", s.Replicas-s.Learners), true
	case !removed:
		return fmt.Sprintf("removing %s, which has %d region replica(s)", r.Name, StatusOf(st, r.old).Replicas), true
	}
	return "", false
}
