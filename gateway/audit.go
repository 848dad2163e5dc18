package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"braid/gateway/auth"
	"braid/router"
)

// auditedOperationsMax bounds the length of a record. A transaction with more writes gets several.
const auditedOperationsMax = 512

var (
	// readMethods are recorded only if they are denied. A new method is recorded by default.
	readMethods = []string{
		"Range", "RangeStream", "Watch", "LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases", "Leader", "Observe",
		"MemberList", "Status", "Hash", "HashKV", "AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList", "Check", "List",
		"ListRegions", "ExplainRegion", "PDStatus", "ClusterStatus", "SchedulerStatus", "Examine", "Measure",
		"status", // the status page
	}
	denials = []error{rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthFailed}
	// publicFields are the text fields of requests that hold no value and no secret.
	publicFields = []string{"name", "user", "role", "key", "range_end"}
)

// changesNothing reports whether a call only reads. req may be nil.
func changesNothing(method string, req any) bool {
	switch r := req.(type) {
	case *pb.TxnRequest:
		return router.ReadOnly(r)
	case *pb.AlarmRequest:
		return r.Action == pb.AlarmRequest_GET
	}
	return slices.Contains(readMethods, path.Base(method))
}

// withCode restores the code of one of etcd's errors. Those of the Lock and Election services have only their text.
func withCode(err error) error {
	if known, ok := rpctypes.Error(err).(rpctypes.EtcdError); ok {
		return status.Error(known.Code(), known.Error())
	}
	return err
}

func isDenial(method string, err error) bool {
	if errors.Is(err, rpctypes.ErrGRPCUserNotFound) { // a certificate that names no user, unless the request names one
		return !strings.HasPrefix(method, "/etcdserverpb.Auth/User") || method == pb.Auth_UserList_FullMethodName
	}
	return slices.ContainsFunc(denials, func(d error) bool { return errors.Is(err, d) })
}

// isUncertain reports whether a write that returned a status may have taken effect all the same.
func isUncertain(err error) bool {
	switch status.Code(err) {
	case codes.OK, codes.InvalidArgument, codes.FailedPrecondition, codes.OutOfRange, codes.NotFound, codes.Unimplemented:
		return false
	case codes.ResourceExhausted: // a response may exceed the memory after its writes
		return errors.Is(err, errResponseTooLarge) || errors.Is(err, errResponsesBusy)
	}
	return true
}

// auditedUser names the sender before a call, because the call may invalidate its own token.
func (s *Server) auditedUser(ctx context.Context, method string) string {
	if s.cfg.Audit == nil || changesNothing(method, nil) {
		return ""
	}
	return s.userOf(ctx, method)
}

func (s *Server) userOf(ctx context.Context, method string) string {
	if names := metadata.ValueFromIncomingContext(ctx, userMetadata); len(names) == 1 && slices.Contains(s.cfg.PasswordMethods, method) {
		return names[0]
	}
	return s.cfg.Auth.User(ctx)
}

// audit records a call that has ended, unless it was permitted and only read. user, req and resp may be unknown.
func (s *Server) audit(ctx context.Context, user, method string, req, resp any, err error) {
	if s.cfg.Audit == nil {
		return
	}
	if r, ok := req.(*v3electionpb.LeaderRequest); ok && err == nil && path.Base(method) == "Observe" {
		// As on etcd, a denied observation ends without an error.
		prefix := string(r.Name) + "/"
		err = s.check(ctx, func(a asks) error { return a.read([]byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))) })
	}
	err = withCode(toStatus(err))
	denied := isDenial(method, err)
	if !denied && changesNothing(method, req) {
		return
	}
	uncertain := !denied && isUncertain(err)
	ops, count := auditedOperations(req, resp, err != nil, uncertain)
	if _, ok := req.(*pb.TxnRequest); ok && err == nil && count == 0 {
		return
	}
	arguments := map[string]string{}
	if m, ok := req.(proto.Message); ok && count == 0 {
		addArguments(arguments, m.ProtoReflect())
	}
	if grant, ok := resp.(*pb.LeaseGrantResponse); ok && err == nil {
		arguments["ID"] = fmt.Sprint(grant.ID)
	}
	var revision int64
	if r, ok := resp.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		revision = r.GetHeader().GetRevision()
	}
	if user == "" { // another member's token is known only once the call has been checked
		user = s.userOf(ctx, method)
	}
	for more := true; more; more = len(ops) > 0 {
		listed := ops[:min(len(ops), auditedOperationsMax)]
		ops = ops[len(listed):]
		s.cfg.Audit.Info(method, zap.String("user", readableKey([]byte(user))), zap.String("remote", auth.ClientAddress(ctx)),
			zap.Reflect("operations", listed), zap.Int("count", count), zap.Reflect("arguments", arguments), zap.Int64("revision", revision),
			zap.String("error", fmt.Sprintf("%.512s", status.Convert(err).Message())), zap.Bool("denied", denied), zap.Bool("uncertain", uncertain))
	}
}

// addArguments adds a request's numbers, switches and publicFields.
func addArguments(to map[string]string, m protoreflect.Message) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch name := string(f.Name()); {
		case name == "peerURLs":
			to[name] = hostsOf(v.List())
		case f.Cardinality() == protoreflect.Repeated:
		case f.Message() != nil:
			addArguments(to, v.Message())
		case f.Enum() != nil && f.Enum().Values().ByNumber(v.Enum()) != nil:
			to[name] = string(f.Enum().Values().ByNumber(v.Enum()).Name())
		case f.Kind() != protoreflect.StringKind && f.Kind() != protoreflect.BytesKind:
			to[name] = v.String()
		case slices.Contains(publicFields, name):
			to[name] = readableKey(fmt.Appendf(nil, "%s", v.Interface()))
		}
		return true
	})
}

// hostsOf lists only the hosts of URLs, because the rest may hold a password.
func hostsOf(urls protoreflect.List) string {
	var hosts []string
	for i := range urls.Len() {
		if u, err := url.Parse(urls.Get(i).String()); err == nil {
			hosts = append(hosts, u.Host)
		}
	}
	return readableKey([]byte(strings.Join(hosts, ",")))
}
