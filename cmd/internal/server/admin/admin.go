// Package admin serves braid.admin.v1: what regions and stores there are, where they are led, the
// transfer of leadership, splits and replica moves. `braid region`, `braid store` and `braid pd` use it.
//
// The server checks requests, bounds what one call may return, and gives errors their gRPC codes. It keeps no state.
package admin

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/region/host"
)

// Errors that have a gRPC code; wrap them with %w and say which region or store is meant. Any other error
// is reported as Unknown with its text.
var (
	ErrNotFound    = errors.New("not found") // no such region or store
	ErrRefused     = errors.New("refused")   // cannot be done in the present state
	ErrUnavailable = store.ErrUnavailable    // the leader cannot be reached
)

// Placement is the membership service. A change returns once the request is replicated and Inspect shows it; the
// cluster then carries it out, whether or not the caller stays. A pdpb.Refusal means that nothing changed.
type Placement interface {
	MoveRegion(ctx context.Context, region, from, to uint64) error
	CancelMove(ctx context.Context, region uint64) error
	MergeRegions(ctx context.Context, left, right uint64) error
	CancelMerge(ctx context.Context, region uint64) error
	DrainStore(ctx context.Context, store uint64, drain bool) error
	ReplaceStore(ctx context.Context, old raftid.StoreID, peerURLs []string) (pdpb.Member, error)
	StartRemovals(ctx context.Context, ids []raftid.StoreID, acceptZoneRisk bool) error
	ContinueRemovals(context.Context, []raftid.StoreID) (waiting string, err error)
	SetReplicas(ctx context.Context, replicas int) (previous int, err error)
	EnsurePDVoter(context.Context, raftid.StoreID) error
	// Convert reports false if the cluster was in multi-group mode already.
	Convert(context.Context) (converted bool, err error)

	// These two need no quorum.
	Inspect(context.Context, *order.Directory) View
	RemoteLeaders(context.Context, []pdpb.Descriptor) map[raftid.GroupID]raftid.StoreID

	PauseScheduler(ctx context.Context, pause bool) error
	HoldRegion(ctx context.Context, region uint64)
	SchedulerStatus(context.Context) (*adminpb.SchedulerStatusResponse, error)
	ExplainRegion(ctx context.Context, key []byte) (*adminpb.ExplainRegionResponse, error)
}

// Config is what a Server needs from its node.
type Config struct {
	ClusterID      uint64
	Peers          *peercall.Endpoint
	Oracle         *oracle.Oracle
	Store          *store.Store
	Sizer          host.Sizer
	Placement      Placement
	NameOf         func(raftid.StoreID) string // of a removed member
	ZoneOf         func(raftid.StoreID) string // as last heard
	IsLastChoice   func(raftid.StoreID) bool   // as of its last probe
	Compared       func(mvcc.Span) time.Time   // when the local data last was; zero if never
	RequestTimeout time.Duration
	Logger         *zap.Logger
}

// Server implements adminpb.AdminServer.
type Server struct {
	adminpb.UnimplementedAdminServer
	cfg Config
}

// NewServer also registers the handler for peers.
func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg}
	describeReplicasCall.Handle(cfg.Peers, s.describeReplicas)
	return s
}

func withStatus[T any](resp *T, err error) (*T, error) {
	if err != nil {
		return nil, toStatus(err)
	}
	return resp, nil
}

// toStatus is the only place where errors of this service get their code.
func toStatus(err error) error {
	code := codes.Unknown
	switch {
	case errors.Is(err, context.Canceled):
		code = codes.Canceled
	case errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	case errors.Is(err, ErrNotFound), errors.Is(err, pdpb.RefusedNotFound), errors.Is(err, pdpb.RefusedNoRegion):
		code = codes.NotFound
	case errors.Is(err, ErrRefused), errors.As(err, new(pdpb.Refusal)), errors.As(err, new(placement.Denial)):
		code = codes.FailedPrecondition
	case errors.Is(err, ErrUnavailable):
		code = codes.Unavailable
	}
	return status.Error(code, err.Error())
}

// LocalMethods are the methods that show the contacted node's view, and so work without a quorum.
func LocalMethods() []string {
	return []string{adminpb.Admin_ListRegions_FullMethodName, adminpb.Admin_PDStatus_FullMethodName, adminpb.Admin_ClusterStatus_FullMethodName}
}
