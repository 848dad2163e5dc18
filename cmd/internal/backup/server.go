package backup

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/backuppb"
	"braid/internal/background"
	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

const (
	exportsMax        = 2
	leasesPerResponse = 4096
	// deletedBytesMax keeps the header and the manifest small.
	deletedBytesMax = 1 << 20
	// PageTimeout is how long an export waits for a region. It outlasts elections and restarts.
	PageTimeout = time.Minute
	// stallTimeout keeps a client that has stopped reading from pinning a revision indefinitely.
	stallTimeout = 5 * time.Minute
)

var errStalled = errors.New("the client stopped reading")

// Source is the cluster's data, as router.Router provides it.
type Source interface {
	Export(context.Context, export.Receiver, router.ExportOptions) error
	Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error)
}

// Server implements the backup service. It uses no disk space.
type Server struct {
	backuppb.UnimplementedBackupServer
	ClusterID uint64
	Source    Source
	Auth      func(context.Context) ([]pdpb.Setting, error)
	Regions   func() []pdpb.Descriptor // by start key
	// Replicas, if set, returns the number of replicas per region.
	Replicas func() int
	// Deletions, if set, returns the keys that a revision deleted, unless they exceed a size.
	Deletions func(ctx context.Context, rev mvcc.Revision, bytesMax int) ([][]byte, error)
	Budget    *background.Budget // optional
	Logger    *zap.Logger

	running atomic.Int32
}

// Register adds the service to a gRPC server.
func (s *Server) Register(r grpc.ServiceRegistrar) { backuppb.RegisterBackupServer(r, s) }

// Export implements backuppb.BackupServer.
func (s *Server) Export(_ *backuppb.ExportRequest, stream backuppb.Backup_ExportServer) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	// Send cannot be interrupted, so the export runs beside it and can end while it blocks.
	out := make(chan *backuppb.ExportResponse)
	var exportErr, sendErr error
	go func() {
		defer close(out)
		exportErr = s.export(ctx, out)
	}()
	for resp := range out {
		if sendErr == nil {
			sendErr = stream.Send(resp)
		}
		if sendErr != nil {
			cancel()
		}
	}
	if sendErr != nil {
		return sendErr
	}
	return exportErr
}

func (s *Server) export(ctx context.Context, out chan<- *backuppb.ExportResponse) error {
	defer s.running.Add(-1)
	if s.running.Add(1) > exportsMax {
		return status.Errorf(codes.ResourceExhausted, "this node is already serving %d backups", exportsMax)
	}
	began := time.Now()
	e := &encoder{server: s, ctx: ctx, out: out, next: &backuppb.ExportResponse{}}
	err := s.Source.Export(ctx, e, router.ExportOptions{PageTimeout: PageTimeout, Begin: e.begin, EndPage: e.flush, Job: s.Budget.Begin("backup")})
	if err == nil {
		err = e.flush()
	}
	if err == nil {
		s.Logger.Info("finished backup", zap.Duration("took", time.Since(began)))
		return nil
	}
	s.Logger.Warn("backup failed", zap.Error(err))
	switch {
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case errors.Is(err, router.ErrTimeout):
		return status.Errorf(codes.Unavailable, "the cluster did not respond for %v; a backup needs a quorum", PageTimeout)
	}
	return status.Error(codes.Aborted, err.Error())
}

// encoder is an export.Receiver that sends responses. It keeps the bytes of keys and values, as the router allows.
type encoder struct {
	server *Server
	ctx    context.Context
	out    chan<- *backuppb.ExportResponse
	next   *backuppb.ExportResponse
}

func (e *encoder) begin(rev mvcc.Revision) error {
	s := e.server
	s.Logger.Info("starting backup", zap.Int64("revision", int64(rev)))
	ctx, cancel := context.WithTimeout(e.ctx, PageTimeout)
	defer cancel()
	settings, err := s.Auth(ctx)
	if err != nil {
		return err
	}
	keys := e.estimateKeys()
	h := NewHeader(s.ClusterID, rev, settings, s.Regions())
	h.EstimatedKeys = keys
	if s.Replicas != nil {
		h.RegionReplicas = int32(s.Replicas())
	}
	if s.Deletions != nil {
		h.Deleted, err = s.Deletions(ctx, rev, deletedBytesMax)
		if h.Whole = err == nil; err != nil {
			s.Logger.Info("the backup lacks the deletions of its revision; a watch from it will be canceled as compacted", zap.Error(err))
		}
	}
	e.next = &backuppb.ExportResponse{Header: h}
	return e.flush()
}

func (e *encoder) estimateKeys() int64 {
	ctx, cancel := context.WithTimeout(e.ctx, 5*time.Second)
	defer cancel()
	resp, err := e.server.Source.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
	if err != nil {
		e.server.Logger.Info("failed to count keys; the backup's progress will show no total", zap.Error(err))
	}
	return resp.GetCount()
}

func (e *encoder) Key(v *mvcc.Version) error {
	e.next.Keys = append(e.next.Keys, keyRecord(v))
	return nil
}

func (e *encoder) Lease(id int64, rec regionpb.LeaseRecord) error {
	e.next.Leases = append(e.next.Leases, &backuppb.Lease{Id: id, Ttl: rec.TTL, Remaining: rec.Remaining})
	if len(e.next.Leases) < leasesPerResponse {
		return nil
	}
	return e.flush()
}

func (e *encoder) flush() error {
	resp := e.next
	resp.HeldBack = string(e.server.Budget.HeldBack())
	e.next = &backuppb.ExportResponse{}
	select {
	case e.out <- resp:
		return nil
	case <-e.ctx.Done():
		return e.ctx.Err()
	case <-time.After(stallTimeout):
		return errStalled
	}
}
