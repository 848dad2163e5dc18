package gateway

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// unary runs before every unary method.
func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := s.checkCall(ctx, "unary", info.FullMethod, req); err != nil {
		return nil, err
	}
	if usesLocks(info.FullMethod) {
		ctx = s.asSender(ctx)
	}
	trace := startStages(ctx, req)
	resp, err := handler(trace, req)
	stages := trace.Finish()
	exportStages(ctx, req, stages)
	took := stages.Took
	s.metrics.observe(info.FullMethod, err, took)
	// Administrative calls, such as the doctor's, wait by design.
	if took > s.cfg.WarnDuration && !s.isRootOnly(info.FullMethod) {
		s.metrics.slow.Inc()
		s.logSlow(ctx, info.FullMethod, req, resp, stages, err)
	}
	return resp, err
}

// stream runs before every streaming method.
func (s *Server) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if err := s.checkCall(ss.Context(), "stream", info.FullMethod, nil); err != nil {
		return err
	}
	if usesLocks(info.FullMethod) {
		ss = senderStream{ss, s.asSender(ss.Context())}
	}
	return handler(srv, ss)
}

// senderStream is a stream with the context of asSender.
type senderStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s senderStream) Context() context.Context { return s.ctx }

// rootRegistrar registers services that only root may call. They need not know of users.
type rootRegistrar struct{ s *Server }

// RegisterService implements grpc.ServiceRegistrar.
func (r rootRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	r.s.rootOnly = append(r.s.rootOnly, "/"+desc.ServiceName+"/")
	receivingRegistrar(r).RegisterService(desc, impl)
}

func (s *Server) isRootOnly(method string) bool {
	return slices.ContainsFunc(s.rootOnly, func(service string) bool { return strings.HasPrefix(method, service) })
}

// checkCall looks at what can be known of a call by its method and its metadata. req is nil for streams.
func (s *Server) checkCall(ctx context.Context, kind, method string, req any) error {
	if err := s.checkMetadata(ctx, kind); err != nil {
		return err
	}
	if s.isRootOnly(method) {
		return toStatus(s.checkRoot(ctx, method, req == nil))
	}
	if s.cfg.Cluster.IsLearner() && !servedByLearner(method, req) {
		return rpctypes.ErrGRPCNotSupportedForLearner
	}
	return s.confirmFor(ctx, method, req)
}

// checkMetadata looks at what etcd's clients send beside the request: the version of their API, and
// whether they would rather have an error than wait for a leader.
func (s *Server) checkMetadata(ctx context.Context, kind string) error {
	client := "unknown"
	if v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey); len(v) > 0 {
		client = v[0]
	}
	if !utf8.ValidString(client) {
		return rpctypes.ErrGRPCInvalidClientAPIVersion
	}
	s.metrics.countClient(kind, client)
	if requiresLeader(ctx) && s.cfg.Cluster.Leader() == 0 {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}
