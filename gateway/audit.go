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
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"braid/gateway/auth"
	"braid/router"
)

// auditedOperationsMax bounds the length of a record.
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

func isDenial(method string, err error) bool {
	if errors.Is(err, rpctypes.ErrGRPCUserNotFound) { // a certificate that names no user, unless the request names one
		return !strings.HasPrefix(method, "/etcdserverpb.Auth/User") || method == pb.Auth_UserList_FullMethodName
	}
	return slices.ContainsFunc(denials, func(d error) bool { return errors.Is(err, d) })
}

// auditedUser names the sender before a call, because the call may invalidate its own token.
func (s *Server) auditedUser(ctx context.Context, method string) string {
	if s.cfg.Audit == nil || changesNothing(method, nil) {
		return ""
	}
	return s.userOf(ctx, method)
}

func (s *Server) userOf(ctx context.Context, method string) string {
	if s.cfg.Auth == nil {
		return ""
	}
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
	err = toStatus(err)
	denied := isDenial(method, err)
	if !denied && changesNothing(method, req) {
		return
	}
	var ops operations
	if txn, ok := req.(*pb.TxnRequest); ok && err == nil {
		executed, _ := resp.(*pb.TxnResponse)
		ops.limit = auditedOperationsMax
		if ops.collectWrites(txn, executed); ops.count == 0 {
			return
		}
	} else {
		ops = operationsOf(req) // only a few, so that refused requests cannot crowd out the others
	}
	arguments := map[string]string{}
	if m, ok := req.(proto.Message); ok && ops.count == 0 {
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
	s.cfg.Audit.Info(method, zap.String("user", readableKey([]byte(user))), zap.String("remote", auth.ClientAddress(ctx)),
		zap.Reflect("operations", ops.first), zap.Int("count", ops.count), zap.Reflect("arguments", arguments), zap.Int64("revision", revision),
		zap.String("error", fmt.Sprintf("%.512s", status.Convert(err).Message())), zap.Bool("denied", denied))
}

// collectWrites adds the puts and deletions that a transaction executed.
func (o *operations) collectWrites(req *pb.TxnRequest, resp *pb.TxnResponse) {
	branch := req.Failure
	if resp.GetSucceeded() {
		branch = req.Success
	}
	for i, op := range branch {
		if txn := op.GetRequestTxn(); txn != nil {
			o.collectWrites(txn, resp.Responses[i].GetResponseTxn())
		} else if op.GetRequestRange() == nil {
			o.collectBranch(branch[i : i+1])
		}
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
