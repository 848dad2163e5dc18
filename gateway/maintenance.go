package gateway

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maintenanceServer is etcd's Maintenance service: what this node says of itself.
type maintenanceServer struct {
	s *Server
	pb.UnsafeMaintenanceServer
}

func (m *maintenanceServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if err := m.s.check(ctx, asks.known); err != nil {
		return nil, toStatus(err)
	}
	c := m.s.cfg.Cluster
	resp := &pb.StatusResponse{
		Header:         m.s.header.local(),
		Version:        version.Version,
		Leader:         c.Leader(),
		RaftTerm:       c.RaftTerm(),
		IsLearner:      c.IsLearner(),
		StorageVersion: c.StorageVersion(),
		DbSizeQuota:    c.DBSizeQuota(),
		DowngradeInfo:  &pb.DowngradeInfo{},
	}
	resp.RaftIndex, resp.RaftAppliedIndex = c.StatusIndexes()
	resp.DbSize, resp.DbSizeInUse = reportedSize(c, m.s.cfg.Disk)
	if resp.DbSizeQuota == 0 {
		resp.DbSizeQuota = int64(min(reportedQuota(c, m.s.cfg.Disk), 1<<62)) // infinite on a disk of unknown size
	}
	if resp.Leader == 0 {
		resp.Errors = append(resp.Errors, rpctypes.ErrNoLeader.Error())
	}
	for _, a := range m.s.cfg.Auth.Alarms() {
		resp.Errors = append(resp.Errors, a.String())
	}
	return resp, nil
}

func (m *maintenanceServer) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	began := time.Now()
	h, err := m.s.cfg.KV.HashKV(ctx, r.Revision)
	if err != nil {
		return nil, toStatus(err)
	}
	m.s.metrics.hashes.Observe(time.Since(began).Seconds())
	return &pb.HashKVResponse{
		Header:          m.s.header.at(h.Revision),
		Hash:            h.Hash,
		CompactRevision: int64(h.Floor),
		HashRevision:    int64(h.At),
	}, nil
}

// Hash is etcd's checksum of its whole backend file. There is no such file here; the nearest thing
// that members can be compared by is the hash of all keys at the current revision.
func (m *maintenanceServer) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	began := time.Now()
	h, err := m.s.cfg.KV.HashKV(ctx, 0)
	if err != nil {
		return nil, toStatus(err)
	}
	m.s.metrics.fullHashes.Observe(time.Since(began).Seconds())
	return &pb.HashResponse{Header: m.s.header.at(h.Revision), Hash: h.Hash}, nil
}

// Alarm lists, raises and clears alarms. While there is no space nothing is put; while members differ nothing is written.
func (m *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	if r.Action == pb.AlarmRequest_GET {
		if err := m.s.check(ctx, asks.known); err != nil {
			return nil, toStatus(err)
		}
		resp := &pb.AlarmResponse{Header: m.s.header.local()}
		for _, a := range m.s.cfg.Auth.Alarms() {
			if r.Alarm == pb.AlarmType_NONE || r.Alarm == a.Alarm {
				resp.Alarms = append(resp.Alarms, a)
			}
		}
		return resp, nil
	}
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	if r.Action != pb.AlarmRequest_ACTIVATE && r.Action != pb.AlarmRequest_DEACTIVATE {
		return nil, status.Errorf(codes.InvalidArgument, "braid: there is no action %d on alarms", r.Action)
	}
	if r.Alarm == pb.AlarmType_NONE {
		return &pb.AlarmResponse{Header: m.s.header.local()}, nil
	}
	rctx, cancel := context.WithTimeout(ctx, m.s.cfg.RequestTimeout)
	defer cancel()
	a := &pb.AlarmMember{MemberID: r.MemberID, Alarm: r.Alarm}
	found, rev, err := m.s.cfg.Auth.SetAlarm(rctx, a, r.Action == pb.AlarmRequest_ACTIVATE)
	if err != nil {
		return nil, toStatus(timeUp(err, rctx, ctx))
	}
	resp := &pb.AlarmResponse{Header: m.s.header.at(rev)}
	if found {
		resp.Alarms = append(resp.Alarms, a)
	}
	return resp, nil
}

// Defragment waits for what happens by itself, in the background: what was compacted is removed, and the size is
// smaller. Whoever compacts to get below the quota clears the alarm next.
func (m *maintenanceServer) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	m.s.metrics.defragging.Inc()
	defer m.s.metrics.defragging.Dec()
	began := time.Now()
	if err := m.s.cfg.Cluster.Scrub(ctx); err != nil {
		return nil, toStatus(err)
	}
	m.s.metrics.defrags.Observe(time.Since(began).Seconds())
	return &pb.DefragmentResponse{}, nil
}

// MoveLeader moves the leadership of the placement group, which regions follow while it has time to spare.
func (m *maintenanceServer) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := m.s.check(ctx, asks.admin); err != nil {
		return nil, toStatus(err)
	}
	c := m.s.cfg.Cluster
	if c.Leader() != c.MemberID() {
		return nil, rpctypes.ErrGRPCNotLeader
	}
	rctx, cancel := context.WithTimeout(ctx, m.s.cfg.RequestTimeout)
	defer cancel()
	if err := c.MoveLeader(rctx, r.TargetID); err != nil {
		return nil, toStatus(timeUp(err, rctx, ctx))
	}
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for c.Leader() != r.TargetID {
		select {
		case <-rctx.Done():
			return nil, status.Error(codes.Unknown, "etcdserver: request timed out, leader transfer took too long") // as etcd's
		case <-look.C:
		}
	}
	return &pb.MoveLeaderResponse{}, nil
}
