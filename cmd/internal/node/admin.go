package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/admin"
	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/store"
	"braid/cmd/internal/task"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/regionpb"
)

// adminBackend answers the admin service from what this node knows.
type adminBackend struct{ n *Node }

func (a *adminBackend) Regions(ctx context.Context, from []byte, limit int) (rs []admin.Region, more bool, err error) {
	list := a.n.oracle.Regions()
	i := sort.Search(len(list), func(i int) bool {
		end := list[i].Span.End
		return end == nil || bytes.Compare(end, from) > 0
	})
	page := list[i : i+min(limit, len(list)-i)]
	remote := a.remoteLeaders(ctx, page)
	for k := range page {
		rs = append(rs, a.region(&page[k], remote))
	}
	return rs, i+len(page) < len(list), nil
}

// leaderPollTimeout is brief, so that a store that hangs does not fail the command.
const leaderPollTimeout = time.Second

func (a *adminBackend) remoteLeaders(ctx context.Context, regions []pdpb.Descriptor) map[raftid.GroupID]raftid.StoreID {
	ctx, cancel := context.WithTimeout(ctx, leaderPollTimeout)
	defer cancel()
	return a.n.membership.RemoteLeaders(ctx, regions)
}

// leader returns the store that reported leading a region, or else the router's choice.
func (a *adminBackend) leader(d *pdpb.Descriptor, remote map[raftid.GroupID]raftid.StoreID) raftid.StoreID {
	leader, local := a.n.store.Client.Leader(d)
	if local {
		return a.n.self
	}
	return cmp.Or(remote[d.ID], leader)
}

func (a *adminBackend) region(d *pdpb.Descriptor, remote map[raftid.GroupID]raftid.StoreID) admin.Region {
	r := admin.Region{ID: uint64(d.ID), Start: d.Span.Start, End: d.Span.End, Epoch: d.Epoch, Incarnation: d.Incarnation}
	for _, p := range d.Peers {
		r.Peers = append(r.Peers, admin.Peer{Replica: uint64(p.Replica), Store: uint64(p.Store), Role: p.Role})
	}
	r.LeaderStore = uint64(a.leader(d, remote))
	a.describeReplica(&r)
	return r
}

// DescribeLeaders implements admin.LeaderDescriber.
func (a *adminBackend) DescribeLeaders(ctx context.Context, regions []admin.Region) {
	ctx, cancel := context.WithTimeout(ctx, leaderPollTimeout)
	defer cancel()
	admin.FetchLeaders(regions, func(store uint64, request []byte) ([]byte, error) {
		if raftid.StoreID(store) == a.n.self {
			return nil, nil // regions describes the local replicas already
		}
		return a.n.net.Call(ctx, raftid.StoreID(store), rpcid.DescribeReplicas, request)
	}, func(store uint64, err error) {
		a.n.log.Debug("failed to fetch replica states", zap.Stringer("store", raftid.StoreID(store)), zap.Error(err))
	})
}

// describeReplica adds the state of the local replica, and reports whether there is one.
func (a *adminBackend) describeReplica(r *admin.Region) bool {
	id := raftid.GroupID(r.ID)
	h := a.n.host.Get(id)
	if h == nil {
		return false
	}
	if st, ok := a.n.raft.Status(id); ok {
		r.Term = st.Term
	}
	pos := h.Applied()
	r.AppliedIndex, r.Revision = pos.Index, int64(pos.Revision)
	r.ItemsRetained = pos.Item - min(pos.Item, pos.Sealed)
	if size, err := a.n.engine.SpanBytes(pos.Descriptor.Span); err == nil { // else it is not known
		r.DiskBytes = size
	}
	return true
}

// TransferRegion moves a region's leadership; the store that leads it is asked.
func (a *adminBackend) TransferRegion(ctx context.Context, region, store uint64) error {
	list := a.n.oracle.Regions()
	i := slices.IndexFunc(list, func(d pdpb.Descriptor) bool { return uint64(d.ID) == region })
	if i < 0 {
		return fmt.Errorf("region %d: %w", region, admin.ErrNotFound)
	}
	d := &list[i]
	to, ok := peerOn(*d, raftid.StoreID(store))
	if !ok {
		return fmt.Errorf("region %d has no replica on store %x: %w", region, store, admin.ErrRefused)
	}
	if !slices.Contains(d.Voters(), raftid.StoreID(store)) {
		return fmt.Errorf("the replica of region %d on store %x is not a voter: %w", region, store, admin.ErrRefused)
	}
	a.n.membership.HoldRegion(ctx, region)
	leader := a.leader(d, a.remoteLeaders(ctx, list[i:i+1]))
	return a.n.store.Leaders.Transfer(ctx, leader, d.ID, to, false)
}

// A split that fails is tried again after pauses that double.
const (
	splitAgainAfter    = 10 * time.Millisecond
	splitAgainAfterMax = 200 * time.Millisecond
)

// SplitRegion divides the region that holds a key there. A region that was made a moment ago has no leader yet, and
// nodes hear of it one after the other, so that it is tried again for as long as the caller waits.
func (a *adminBackend) SplitRegion(ctx context.Context, key []byte) (region, made uint64, err error) {
	patience := a.n.requestTimeout()
	if at, ok := ctx.Deadline(); ok {
		patience = time.Until(at) * 9 / 10 // the caller is to hear what was wrong
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var last error
	for pause := splitAgainAfter; ; pause = min(2*pause, splitAgainAfterMax) {
		began := time.Now()
		d, child, err := a.n.store.Split(ctx, key)
		switch {
		case err == nil:
			return uint64(d.ID), uint64(child), nil
		case errors.Is(err, regionpb.ErrorOf(regionpb.EpochMismatch)):
			return 0, uint64(d.ID), nil // maybe by a try of which the outcome was not known
		case errors.Is(err, store.ErrOneRegion), errors.Is(err, regionpb.ErrorOf(regionpb.TooLarge)):
			return 0, 0, fmt.Errorf("%w: %w", err, admin.ErrRefused)
		}
		if last == nil || ctx.Err() == nil {
			last = fmt.Errorf("no region begins at %q yet: region %d: %w", key, d.ID, err)
		}
		// A try that waited for locks in vain kept writers waiting: they get as much time before the next one.
		if task.Sleep(ctx, max(pause, time.Since(began))) != nil {
			return 0, 0, fmt.Errorf("%w: %w", last, admin.ErrUnavailable)
		}
	}
}

// TransferPD moves the placement group's leadership.
func (a *adminBackend) TransferPD(ctx context.Context, store uint64) error {
	if err := a.n.membership.EnsurePDVoter(ctx, raftid.StoreID(store)); err != nil {
		if _, refused := errors.AsType[pdpb.Refusal](err); refused {
			return fmt.Errorf("store %x cannot lead the placement group: %v: %w", store, err, admin.ErrRefused)
		}
		return err
	}
	group := a.n.oracle.PDGroup()
	to, _ := peerOn(*group, raftid.StoreID(store))
	if !slices.Contains(group.Voters(), raftid.StoreID(store)) {
		return fmt.Errorf("store %x has no member of the placement group: %w", store, admin.ErrRefused)
	}
	leader, _ := a.n.oracle.Leader()
	return a.n.store.Leaders.Transfer(ctx, leader, a.n.oracle.Group(), to, false)
}

func (a *adminBackend) PD(context.Context) (admin.PD, error) {
	n := a.n
	leader, term := n.oracle.Leader()
	mark := n.oracle.Mark()
	pd := admin.PD{
		ClusterID: n.cluster, SingleGroup: !n.oracle.MultiGroup(), LeaderStore: uint64(leader), Term: term,
		AppliedIndex: n.oracle.AppliedIndex(), Cut: uint64(mark.Cut), Revision: int64(mark.Rev), CompactRevision: int64(mark.Floor),
		Fence: uint64(mark.Fence), ItemsRetained: uint64(n.oracle.Held()),
	}
	d := n.oracle.Directory()
	if d == nil {
		return pd, nil
	}
	pd.Regions = uint64(len(d.Regions))
	voters := n.oracle.PDGroup().Voters()
	for _, s := range d.Stores {
		pd.Stores = append(pd.Stores, admin.Store{
			ID: uint64(s.ID), Name: s.Name, PeerURLs: s.PeerURLs, ClientURLs: s.ClientURLs,
			PDVoter: slices.Contains(voters, s.ID), Alive: n.net.Alive(s.ID),
		})
	}
	return pd, nil
}

// registerAdmin takes other nodes' requests for a transfer, and for the state of replicas.
func (n *Node) registerAdmin() {
	n.net.HandleCall(rpcid.DescribeReplicas, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		request := bytes.Clone(payload)
		// Sizes may need disk reads.
		n.tasks.Go(func(context.Context) { reply(admin.DescribeReplicas(request, (&adminBackend{n}).describeReplica)) })
	})
}

func peerOn(d pdpb.Descriptor, store raftid.StoreID) (raftid.ReplicaID, bool) {
	for _, p := range d.Peers {
		if p.Store == store {
			return p.Replica, true
		}
	}
	return 0, false
}

// Convert implements admin.Converter.
func (a *adminBackend) Convert(ctx context.Context) (bool, error) { return a.n.membership.Convert(ctx) }

var _ admin.Scheduler = (*adminBackend)(nil)

func (a *adminBackend) PauseScheduler(ctx context.Context, pause bool) error {
	return a.n.membership.PauseScheduler(ctx, pause)
}

func (a *adminBackend) SchedulerStatus(ctx context.Context) (*adminpb.SchedulerStatusResponse, error) {
	return a.n.membership.SchedulerStatus(ctx)
}

func (a *adminBackend) ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error) {
	return a.n.membership.ExplainRegion(ctx, key)
}

var _ admin.Disks = (*adminBackend)(nil)

func (a *adminBackend) StoreDisks(ctx context.Context) map[uint64]*adminpb.StoreDisk {
	disks := map[uint64]*adminpb.StoreDisk{}
	for id, d := range a.n.store.Disk.OfMembers(ctx, time.Second) {
		disks[uint64(id)] = d
	}
	return disks
}
