package rewind

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/mvcc"
)

// rooms says how much the members can grow, and which keys they hold.
type rooms struct {
	// bytes has the members that are known to have a limit. The unit is that of Version.LogicalSize.
	bytes map[uint64]int64
	// regions reach from the first selected key to the last. On etcd there are none, and every member holds all keys.
	regions []*adminpb.Region
}

// checkRoom refuses a plan that would fill a member's disk or its --quota-backend-bytes (J14). Deletions free nothing
// before a compaction, so every change counts.
func (j *job) checkRoom(ctx context.Context, p *plan) error {
	var r rooms
	err := j.cluster.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		r, err = j.readRooms(ctx, conn)
		return err
	})
	if err != nil {
		return fmt.Errorf("failed to read the members' free space: %w", err)
	}
	needs, err := r.needs(ctx, p)
	if err != nil {
		return err
	}
	var lacking []string
	for _, id := range slices.Sorted(maps.Keys(r.bytes)) {
		if room := max(r.bytes[id], 0); needs[id] > room {
			lacking = append(lacking, fmt.Sprintf("member %x would grow by %s, and has room for %s", id, humanize.IBytes(uint64(needs[id])), humanize.IBytes(uint64(room))))
		}
	}
	if len(lacking) > 0 {
		return fmt.Errorf("%s; compact and defragment, add disk space, or raise --quota-backend-bytes", strings.Join(lacking, "; "))
	}
	return nil
}

// needs returns the growth of each member.
func (r rooms) needs(ctx context.Context, p *plan) (map[uint64]int64, error) {
	needs, regions := map[uint64]int64{}, r.regions
	for record, err := range p.changes.All(ctx) {
		if err != nil {
			return nil, err
		}
		size := decodePlannedChange(record.Value).size
		for len(regions) > 1 && bytes.Compare(regions[1].StartKey, record.Key) <= 0 {
			regions = regions[1:]
		}
		if len(regions) == 0 {
			for id := range r.bytes {
				needs[id] += size
			}
			continue
		}
		for _, peer := range regions[0].Peers {
			needs[peer.Store] += size
		}
	}
	return needs, nil
}

func (j *job) readRooms(ctx context.Context, conn *grpc.ClientConn) (rooms, error) {
	r := rooms{bytes: map[uint64]int64{}}
	admin := adminpb.NewAdminClient(conn)
	cluster, err := admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	if err == nil {
		r.regions, err = j.listRegions(ctx, admin)
	}
	if err != nil && status.Code(err) != codes.Unimplemented { // etcd
		return r, err
	}
	own, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return r, err
	}
	if own.DbSizeQuota > 0 {
		r.bytes[own.Header.MemberId] = own.DbSizeQuota - own.DbSizeInUse
	}
	for _, s := range cluster.GetStores() {
		if s.Disk != nil && s.Disk.RoomBytes != nil {
			r.bytes[s.Id] = int64(*s.Disk.RoomBytes)
		}
	}
	return r, nil
}

func (j *job) listRegions(ctx context.Context, admin adminpb.AdminClient) (regions []*adminpb.Region, _ error) {
	ranges := j.Keys.Ranges()
	all := mvcc.Span{Start: ranges[0].Start, End: ranges[len(ranges)-1].End}
	for from := all.Start; ; {
		resp, err := admin.ListRegions(ctx, &adminpb.ListRegionsRequest{From: from})
		if err != nil || len(resp.Regions) == 0 {
			return regions, err
		}
		regions = append(regions, resp.Regions...)
		from = regions[len(regions)-1].EndKey
		if !resp.More || !all.Contains(from) {
			return regions, nil
		}
	}
}
