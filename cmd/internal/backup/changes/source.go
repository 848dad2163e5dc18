// Package changes reads a running etcd or Braid cluster through etcd's API: a snapshot, every later revision, and the
// leases, users and compaction revision, which have no events. Standbys and continuous backups are built on it; see
// docs/design/following.md.
package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
	"braid/mvcc"
)

// Config says how to reach a source.
type Config struct {
	// Endpoints are tried in turn. Dial returns a client for one of them, with its transport credentials.
	Endpoints []string
	Dial      func(endpoint string, options ...grpc.DialOption) (*grpc.ClientConn, error)
	// User needs the root role if the source has authentication enabled.
	User, Password string
	// Timeout bounds a small request to one member. The default is five seconds.
	Timeout time.Duration
}

// Source is a cluster that is being read. Its methods are safe for concurrent use.
type Source struct {
	cfg     Config
	members []*member
	current atomic.Int64 // the member that responded last
	cluster atomic.Uint64

	surveyed atomic.Bool // no endpoint is known to be unsuitable
}

// member is one endpoint. Its token is its own, because another member may not have applied the login yet.
type member struct {
	source   *Source
	endpoint string
	conn     *grpc.ClientConn

	login sync.Mutex
	token atomic.Pointer[string]

	admitted atomic.Bool // it has passed admit
	foreign  atomic.Bool // it has failed admit with ErrOtherCluster
}

// ErrOtherCluster reports a response from another cluster than the expected one.
var ErrOtherCluster = errors.New("the endpoint belongs to another cluster")

// Open returns a source without connecting to it. It must be closed.
func Open(cfg Config) (*Source, error) {
	if len(cfg.Endpoints) == 0 {
		return nil, errors.New("the source has no endpoints")
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, 5*time.Second)
	s := &Source{cfg: cfg}
	for _, endpoint := range cfg.Endpoints {
		m := &member{source: s, endpoint: endpoint}
		var err error
		if m.conn, err = m.dial(); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.members = append(s.members, m)
	}
	return s, nil
}

// Close closes the connections.
func (s *Source) Close() (err error) {
	for _, m := range s.members {
		err = errors.Join(err, m.conn.Close())
	}
	return err
}

// Expect refuses responses from any other cluster. Without it, the first response sets the cluster.
func (s *Source) Expect(cluster uint64) { s.cluster.Store(cluster) }

// Cluster returns the source's cluster id, or zero before its first response.
func (s *Source) Cluster() uint64 { return s.cluster.Load() }

func (s *Source) checkHeader(h *pb.ResponseHeader) error {
	if id := h.GetClusterId(); id != 0 && !s.cluster.CompareAndSwap(0, id) && s.Cluster() != id {
		return fmt.Errorf("%w: its id is %x, not %x", ErrOtherCluster, id, s.Cluster())
	}
	return nil
}

func (m *member) dial() (*grpc.ClientConn, error) {
	retry := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second}
	return m.source.cfg.Dial(m.endpoint,
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: m.source.cfg.Timeout}),
		// etcd disconnects clients that ping more often than every five seconds, or without a stream.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 15 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithChainUnaryInterceptor(m.unary, restoreCode), grpc.WithChainStreamInterceptor(m.stream))
}

// authorized adds the token, and asks a member without a leader to refuse instead of waiting.
func (m *member) authorized(ctx context.Context, token *string) context.Context {
	md := metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader,
		auth.PartialHeader, "accept") // a cursor at the compaction revision expects that
	if token != nil && *token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, *token)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

// stream uses the token that the last unary call left, so callers read the head first.
func (m *member) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	token := m.token.Load()
	if ctx.Value(anonymous{}) != nil {
		token = nil
	}
	return open(m.authorized(ctx, token), desc, conn, method, opts...)
}

// restoreCode gives one of etcd's errors its code back. etcd's gRPC proxy returns most of them as Unknown, and a denial
// would then look like an unreachable source.
func restoreCode(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, resp, conn, opts...)
	if known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); ok && status.Code(err) == codes.Unknown {
		return status.Error(known.Code(), known.Error())
	}
	return err
}

func (m *member) unary(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if method == pb.Auth_Authenticate_FullMethodName || ctx.Value(anonymous{}) != nil {
		return invoke(m.authorized(ctx, nil), method, req, resp, conn, opts...)
	}
	token := m.token.Load()
	err := invoke(m.authorized(ctx, token), method, req, resp, conn, opts...)
	if m.source.cfg.User != "" && needsLogin(err) {
		if err = m.authenticate(ctx, token); err == nil {
			err = invoke(m.authorized(ctx, m.token.Load()), method, req, resp, conn, opts...)
		}
	}
	if Denied(err) {
		return cmp.Or(m.checkDenier(ctx), err)
	}
	if status.Code(err) == codes.Unavailable {
		m.admitted.Store(false) // it may return as another release
	}
	if r, ok := resp.(interface{ GetHeader() *pb.ResponseHeader }); ok && err == nil {
		err = m.source.checkHeader(r.GetHeader())
	}
	return err
}

// needsLogin includes a denial, which is the response to a client certificate that names a user without the root role.
func needsLogin(err error) bool {
	switch rpctypes.Error(err) {
	case rpctypes.ErrUserEmpty, rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrPermissionDenied:
		return true
	}
	return false
}

// authenticate replaces a refused token, unless a concurrent call has.
func (m *member) authenticate(ctx context.Context, refused *string) error {
	m.login.Lock()
	defer m.login.Unlock()
	if m.token.Load() != refused {
		return nil
	}
	resp, err := pb.NewAuthClient(m.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: m.source.cfg.User, Password: m.source.cfg.Password})
	if err != nil && !Is(err, rpctypes.ErrAuthNotEnabled) {
		return err
	}
	m.token.Store(new(resp.GetToken()))
	return nil
}

// Denied reports whether a member has refused the credentials.
func Denied(err error) bool {
	return Is(err, rpctypes.ErrUserEmpty) || Is(err, rpctypes.ErrPermissionDenied) || Is(err, rpctypes.ErrAuthFailed)
}

// Is reports whether err is, or wraps, one of the errors in etcd's rpctypes.
func Is(err, target error) bool {
	// errors.Is visits the failure of every member, and gRPC's errors are equal if their codes and messages are.
	return errors.Is(err, status.Error(target.(rpctypes.EtcdError).Code(), target.Error()))
}

// MemberError is the failure of one endpoint.
type MemberError struct {
	Endpoint string
	Err      error
}

func (e *MemberError) Error() string {
	if remote, ok := e.Err.(interface{ GRPCStatus() *status.Status }); ok {
		return e.Endpoint + ": " + remote.GRPCStatus().Message()
	}
	return e.Endpoint + ": " + e.Err.Error()
}

func (e *MemberError) Unwrap() error { return e.Err }

// Failures is the error of a request that failed at several endpoints.
type Failures struct{ Members []error }

func (f *Failures) Error() string {
	texts := make([]string, len(f.Members))
	for i, err := range f.Members {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

func (f *Failures) Unwrap() []error { return f.Members }

// each tries the members in turn, from the one that responded last, until one has not failed by itself.
func (s *Source) each(ctx context.Context, call func(*member) error) error {
	var failures []error
	first := int(s.current.Load())
	for i := range s.members {
		at := (first + i) % len(s.members)
		err := call(s.members[at])
		if err == nil {
			s.current.Store(int64(at))
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		failure := &MemberError{s.members[at].endpoint, err}
		if status.Code(err) == codes.OutOfRange || IsFinal(err) || errors.Is(err, errTooLarge) {
			return failure
		}
		failures = append(failures, failure)
	}
	if len(failures) == 1 {
		return failures[0]
	}
	return &Failures{failures}
}

// Call runs call within Config.Timeout, and again on other members if it fails. It must be safe to repeat.
func (s *Source) Call(ctx context.Context, call func(context.Context, *grpc.ClientConn) error) error {
	return s.each(ctx, func(m *member) error {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		return call(ctx, m.conn)
	})
}

// Transfer is Call for long streams: there is no timeout, and call has a connection of its own, so that it does not
// delay the watch. The member has applied everything that was acknowledged before.
func (s *Source) Transfer(ctx context.Context, call func(context.Context, *grpc.ClientConn) error) error {
	return s.eachSupported(ctx, func(m *member) error {
		conn, err := m.dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := s.headAt(ctx, conn); err != nil { // behind a proxy, another connection may reach another member
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return call(ctx, conn)
	})
}

// Head returns the newest revision, by a linearizable read.
func (s *Source) Head(ctx context.Context) (head mvcc.Revision, err error) {
	err = s.each(ctx, func(m *member) (err error) {
		head, err = m.head(ctx)
		return err
	})
	return head, err
}

// Members lists the source's members.
func (s *Source) Members(ctx context.Context) (members []*pb.Member, err error) {
	err = s.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		members = resp.GetMembers()
		return err
	})
	return members, err
}

// probeKey is the smallest key. Reading it costs little, whether or not it exists.
var probeKey = []byte{0}

func (m *member) head(ctx context.Context) (mvcc.Revision, error) {
	return m.source.headAt(ctx, m.conn)
}

func (s *Source) headAt(ctx context.Context, conn *grpc.ClientConn) (mvcc.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: probeKey, CountOnly: true})
	return mvcc.Revision(resp.GetHeader().GetRevision()), err
}

// Compaction returns the source's compaction revision, or known if it has not passed that. It bisects with reads,
// because a watch from an old revision would make an etcd that has not compacted read its whole history.
func (s *Source) Compaction(ctx context.Context, known mvcc.Revision) (floor mvcc.Revision, err error) {
	err = s.each(ctx, func(m *member) error {
		low := max(known, 1)
		compacted, err := m.compacted(ctx, low)
		if floor = known; err != nil || !compacted {
			return err
		}
		high, err := m.head(ctx)
		for err == nil && high-low > 1 {
			middle := low + (high-low)/2
			if compacted, err = m.compacted(ctx, middle); compacted {
				low = middle
			} else {
				high = middle
			}
		}
		floor = high
		return err
	})
	return floor, err
}

func (m *member) compacted(ctx context.Context, rev mvcc.Revision) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, m.source.cfg.Timeout)
	defer cancel()
	_, err := pb.NewKVClient(m.conn).Range(ctx, &pb.RangeRequest{Key: probeKey, CountOnly: true, Revision: int64(rev)})
	if Is(err, rpctypes.ErrCompacted) {
		return true, nil
	}
	return false, err
}
