// Package recovery decides how to replace the regions that lost their quorum, while the placement group has one.
//
// A round is a pure function of what it is told, in three steps:
//
//	NewRound  names the regions that the members are to inspect
//	Select    takes the inspections, and names the regions whose positions are to be read from pd
//	Plan      takes those positions, and returns what can be kept
//
// A round keeps nothing for the next one, so recovery may be interrupted and repeated anywhere.
package recovery

import (
	"errors"
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// ErrWait is wrapped by the errors of a round that a later round may not have.
var ErrWait = errors.New("waiting")

func waitFor(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrWait, fmt.Sprintf(format, args...))
}

// Round is one attempt to find out what a recovery has to do.
type Round struct {
	dir     *order.Directory
	lost    []raftid.StoreID
	suspect []*pdpb.Descriptor // in key order

	inspections map[raftid.StoreID]pdpb.Inspection
	survivors   map[replicaID]pdpb.Survivor
	configs     map[replicaID]pdpb.RaftConfig
	selected    []*pdpb.Descriptor
	isSelected  map[pdpb.RegionID]bool
}

type replicaID struct {
	region pdpb.RegionID
	store  raftid.StoreID
}

// NewRound begins a round for members that are gone for good. With none, it only completes an earlier recovery.
func NewRound(dir *order.Directory, lost []raftid.StoreID) (*Round, error) {
	r := &Round{dir: dir, lost: slices.Compact(slices.Sorted(slices.Values(lost)))}
	c := dir.Cluster
	switch {
	case dir.Mode != pdpb.MultiGroup:
		return nil, errors.New("a single-group cluster with a quorum needs no recovery; remove the members with etcdctl member remove")
	case c == nil:
		return nil, errors.New("the cluster has no member table yet; recover offline")
	case !c.PD.QuorumOf(r.survives):
		return nil, errors.New("the placement group has no quorum without these members; recover offline")
	}
	for _, id := range r.lost {
		if _, ok := c.Member(id); !ok && !c.IsRemoved(id) {
			return nil, fmt.Errorf("member %s not found", id)
		}
	}
	for i := range dir.Regions {
		// The store of a recovered region may have been unable to build it.
		if d := &dir.Regions[i]; d.Recovered.Source != 0 || slices.ContainsFunc(d.Peers, func(p pdpb.Peer) bool { return !r.survives(p.Store) }) {
			r.suspect = append(r.suspect, d)
		}
	}
	return r, nil
}

func (r *Round) survives(id raftid.StoreID) bool { return !slices.Contains(r.lost, id) }

func (r *Round) name(id raftid.StoreID) string {
	if m, _ := r.dir.Cluster.Member(id); m.Name != "" {
		return fmt.Sprintf("%q", m.Name)
	}
	return id.String()
}

// Request is to be sent to every member that is up, the lost ones included.
func (r *Round) Request() pdpb.Recovery { return r.request(r.suspect) }

func (r *Round) request(regions []*pdpb.Descriptor) pdpb.Recovery {
	req := pdpb.Recovery{Lost: r.lost}
	for _, d := range regions {
		req.Regions = append(req.Regions, pdpb.RegionRecovery{Region: d.ID, Epoch: d.Epoch})
	}
	return req
}

// Select takes the responses to Request, and returns the command that reads the positions for Plan.
func (r *Round) Select(inspections map[raftid.StoreID]pdpb.Inspection) (*pdpb.Command, error) {
	r.inspections, r.survivors, r.isSelected = inspections, map[replicaID]pdpb.Survivor{}, map[pdpb.RegionID]bool{}
	r.configs = map[replicaID]pdpb.RaftConfig{}
	for store, in := range inspections {
		for _, c := range in.Configs {
			r.configs[replicaID{c.Region, store}] = c
		}
		for _, s := range in.Survivors {
			r.survivors[replicaID{s.Region, store}] = s
		}
	}
	var wait error
	for _, d := range r.suspect { // a parent comes before its children
		needed, err := r.needsRecovery(d)
		if wait == nil {
			wait = err
		}
		if needed {
			r.selected, r.isSelected[d.ID] = append(r.selected, d), true
		}
	}
	// A member that returns after it was marked as leaving is no error, unless a region would be replaced.
	if len(r.selected) > 0 || len(r.toRemove()) > 0 {
		if err := r.checkDown(); err != nil {
			return nil, err
		}
	}
	if wait != nil {
		return nil, wait
	}
	return &pdpb.Command{Kind: pdpb.ReadPositions, Recovery: r.request(r.selected)}, nil
}

// toRemove returns the lost members that are neither leaving nor removed.
func (r *Round) toRemove() []raftid.StoreID {
	return slices.DeleteFunc(slices.Clone(r.lost), func(id raftid.StoreID) bool {
		m, ok := r.dir.Cluster.Member(id)
		return !ok || m.Leaving
	})
}

// checkDown guards against a mistaken name. Safety does not depend on it: a lost member may return at any time.
func (r *Round) checkDown() error {
	for _, id := range r.lost {
		if _, responded := r.inspections[id]; responded {
			return fmt.Errorf("member %s is running; name only members that are gone for good", r.name(id))
		}
	}
	for _, m := range r.dir.Cluster.Members {
		if reaches := r.inspections[m.ID].Reaches; len(reaches) > 0 {
			return waitFor("member %s still reaches member %s", r.name(m.ID), r.name(reaches[0]))
		}
	}
	return nil
}

// needsRecovery reports whether a region cannot elect a leader without the lost members.
func (r *Round) needsRecovery(d *pdpb.Descriptor) (bool, error) {
	if !d.QuorumOf(r.survives) {
		return true, nil
	}
	if r.hasLeader(d) {
		return false, nil
	}
	for _, p := range d.Peers {
		if err := r.unsettled(d, p.Store); err != nil && r.survives(p.Store) {
			return false, err
		}
	}
	// A replica without state votes but cannot lead, and its log may keep the others from leading.
	hasState := func(id raftid.StoreID) bool { return r.survives(id) && r.survivors[replicaID{d.ID, id}].Holder == d.ID }
	if d.QuorumOf(hasState) && r.raftHasQuorum(d, hasState) {
		return false, waitFor("region %d is electing a leader", d.ID)
	}
	return true, nil
}

// unsettled returns an error if it is not known yet what a store holds of a region.
func (r *Round) unsettled(d *pdpb.Descriptor, store raftid.StoreID) error {
	_, responded := r.inspections[store]
	switch s := r.survivors[replicaID{d.ID, store}]; {
	case !responded:
		return waitFor("member %s has a replica of region %d and does not respond; start it, or name it as lost too", r.name(store), d.ID)
	case s.Busy:
		return waitFor("member %s is preparing its replica of region %d", r.name(store), d.ID)
	case s.Holder != 0 && s.Holder != d.ID && !r.isSelected[s.Holder]:
		return waitFor("member %s has yet to apply the split that created region %d", r.name(store), d.ID)
	}
	return nil
}
