package gateway

import (
	"cmp"
	"context"
	"encoding/base64"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/router"
)

// authErrors are those of etcd's auth store; what is not among them is unknown to clients, too.
var authErrors = []errorStatus{
	{etcdauth.ErrRootUserNotExist, rpctypes.ErrGRPCRootUserNotExist},
	{etcdauth.ErrRootRoleNotExist, rpctypes.ErrGRPCRootRoleNotExist},
	{etcdauth.ErrUserAlreadyExist, rpctypes.ErrGRPCUserAlreadyExist},
	{etcdauth.ErrUserEmpty, rpctypes.ErrGRPCUserEmpty},
	{etcdauth.ErrUserNotFound, rpctypes.ErrGRPCUserNotFound},
	{etcdauth.ErrRoleAlreadyExist, rpctypes.ErrGRPCRoleAlreadyExist},
	{etcdauth.ErrRoleNotFound, rpctypes.ErrGRPCRoleNotFound},
	{etcdauth.ErrRoleEmpty, rpctypes.ErrGRPCRoleEmpty},
	{etcdauth.ErrAuthFailed, rpctypes.ErrGRPCAuthFailed},
	{etcdauth.ErrPermissionNotGiven, rpctypes.ErrGRPCPermissionNotGiven},
	{etcdauth.ErrPermissionDenied, rpctypes.ErrGRPCPermissionDenied},
	{etcdauth.ErrRoleNotGranted, rpctypes.ErrGRPCRoleNotGranted},
	{etcdauth.ErrPermissionNotGranted, rpctypes.ErrGRPCPermissionNotGranted},
	{etcdauth.ErrAuthNotEnabled, rpctypes.ErrGRPCAuthNotEnabled},
	{etcdauth.ErrInvalidAuthToken, rpctypes.ErrGRPCInvalidAuthToken},
	{etcdauth.ErrInvalidAuthMgmt, rpctypes.ErrGRPCInvalidAuthMgmt},
	{etcdauth.ErrAuthOldRevision, rpctypes.ErrGRPCAuthOldRevision},
}

// asks looks at what a request does, for who sends it. Its methods are etcd's checks, in etcd's order.
type asks struct {
	s    *Server
	ctx  context.Context
	view *auth.View
	info *etcdauth.AuthInfo
}

// permit returns the context with which a request is executed if check permits it.
func (s *Server) permit(ctx context.Context, check func(asks) error) context.Context {
	return router.WithPermit(ctx, s.permitIf(check))
}

// permitIf is the permit that check gives.
func (s *Server) permitIf(check func(asks) error) router.Permit {
	return func(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
		return s.checkPermit(ctx, least, check)
	}
}

// checkPermit runs check against the settings of a fence that is no lower than least, and returns that fence.
func (s *Server) checkPermit(ctx context.Context, least pdpb.Fence, check func(asks) error) (pdpb.Fence, error) {
	return s.cfg.Auth.Check(ctx, least, func(v *auth.View, info *etcdauth.AuthInfo) error {
		return check(asks{s: s, ctx: router.WithPermit(ctx, nil), view: v, info: info})
	})
}

// check authorizes a request that the router does not execute, by this node's copy of the settings. authorityOf
// says for which methods that copy has been confirmed.
func (s *Server) check(ctx context.Context, check func(asks) error) error {
	_, err := s.cfg.Auth.Check(ctx, 0, func(v *auth.View, info *etcdauth.AuthInfo) error {
		return check(asks{s: s, ctx: ctx, view: v, info: info})
	})
	return err
}

// confirmed is check against every change that was acknowledged before the call.
func (s *Server) confirmed(ctx context.Context, check func(asks) error) error {
	if err := s.confirm(ctx, s.cfg.RequestTimeout); err != nil {
		return err
	}
	return s.check(ctx, check)
}

// admin lets root pass, known whoever has a name.
func (a asks) admin() error { return a.view.IsAdminPermitted(a.info) }
func (a asks) known() error {
	if a.view.IsAuthEnabled() && a.info.Username == "" {
		return etcdauth.ErrUserEmpty
	}
	return nil
}

// sound refuses writes while members differ, room those that need space while there is none.
func (a asks) sound() error {
	if a.view.Raised(pb.AlarmType_CORRUPT) {
		return rpctypes.ErrGRPCCorrupt
	}
	return nil
}

func (a asks) room() error {
	if err := a.sound(); err != nil {
		return err
	}
	if a.view.Raised(pb.AlarmType_NOSPACE) {
		return rpctypes.ErrGRPCNoSpace
	}
	return nil
}

// all makes one check of several; the first that fails counts.
func all(checks ...func(asks) error) func(asks) error {
	return func(a asks) error {
		for _, check := range checks {
			if err := check(a); err != nil {
				return err
			}
		}
		return nil
	}
}

// request checks alarms and permissions for a unary key-value request, apart from its leases.
func (a asks) request(req any) error {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return a.read(r.Key, r.RangeEnd)
	case *pb.PutRequest:
		return all(asks.room, func(a asks) error { return a.put(r) })(a)
	case *pb.DeleteRangeRequest:
		return all(asks.sound, func(a asks) error { return a.delete(r) })(a)
	case *pb.TxnRequest:
		if router.ReadOnly(r) {
			return a.txn(r)
		}
		alarms := asks.sound
		if cost(r) > 0 {
			alarms = asks.room
		}
		return all(alarms, func(a asks) error { return a.txn(r) })(a)
	}
	return etcdauth.ErrPermissionDenied
}

func (a asks) read(key, end []byte) error { return a.view.IsRangePermitted(a.info, key, end) }

func (a asks) put(r *pb.PutRequest) error {
	if err := a.putKey(r.Key); err != nil || !r.PrevKv {
		return err
	}
	return a.read(r.Key, nil)
}

func (a asks) delete(r *pb.DeleteRangeRequest) error {
	if err := a.reservedKey(r.Key); err != nil && len(r.RangeEnd) == 0 { // Permit looks at ranges
		return err
	}
	if err := a.view.IsDeleteRangePermitted(a.info, r.Key, r.RangeEnd); err != nil || !r.PrevKv {
		return err
	}
	return a.read(r.Key, r.RangeEnd)
}

func (a asks) txn(r *pb.TxnRequest) error {
	for _, c := range r.Compare {
		if err := a.read(c.Key, c.RangeEnd); err != nil {
			return err
		}
	}
	for _, branch := range [...][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			var err error
			switch o := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				err = a.read(o.RequestRange.Key, o.RequestRange.RangeEnd)
			case *pb.RequestOp_RequestPut:
				err = a.put(o.RequestPut)
			case *pb.RequestOp_RequestDeleteRange:
				err = a.delete(o.RequestDeleteRange)
			case *pb.RequestOp_RequestTxn:
				err = a.txn(o.RequestTxn)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (a asks) readKey(key []byte) error { return a.read(key, nil) }
func (a asks) putKey(key []byte) error {
	return cmp.Or(a.view.IsPutPermitted(a.info, key), a.reservedKey(key))
}

// authServer is etcd's Auth service.
type authServer struct {
	s *Server
	pb.UnsafeAuthServer
}

// authResponse runs do for the time of a request, and gives its response the header for the revision that it returns.
func authResponse[Resp proto.Message](ctx context.Context, s *Server, do func(context.Context) (Resp, mvcc.Revision, error)) (Resp, error) {
	rctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	resp, rev, err := do(rctx)
	if err != nil {
		var none Resp
		return none, toStatus(timeUp(err, rctx, ctx))
	}
	m := resp.ProtoReflect() // every response of the service has this field, but no setter for it
	m.Set(m.Descriptor().Fields().ByName("header"), protoreflect.ValueOfMessage(s.header.at(rev).ProtoReflect()))
	return resp, nil
}

// changeUsers changes users and roles, as root.
func changeUsers[Req, Resp proto.Message](ctx context.Context, s *Server, r Req, do func(etcdauth.AuthStore, Req) (Resp, error)) (Resp, error) {
	return authResponse(ctx, s, func(ctx context.Context) (resp Resp, rev mvcc.Revision, err error) {
		rev, err = s.cfg.Auth.Change(ctx, func(as etcdauth.AuthStore) (err error) {
			resp, err = do(as, r)
			return err
		})
		return resp, rev, err
	})
}

// readUsers reads users and roles.
func readUsers[Resp proto.Message](ctx context.Context, s *Server, do func(asks) (Resp, error)) (Resp, error) {
	return authResponse(ctx, s, func(ctx context.Context) (resp Resp, rev mvcc.Revision, err error) {
		rev, err = s.cfg.Auth.Read(ctx, func(v *auth.View, info *etcdauth.AuthInfo) (err error) {
			resp, err = do(asks{view: v, info: info})
			return err
		})
		return resp, rev, err
	})
}

// hashed is a password as it is kept.
func (a authServer) hashed(password string) (string, error) {
	h, err := bcrypt.GenerateFromPassword([]byte(password), a.s.cfg.Auth.BcryptCost())
	return base64.StdEncoding.EncodeToString(h), err
}

func (a authServer) AuthEnable(ctx context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	return changeUsers(ctx, a.s, r, func(as etcdauth.AuthStore, _ *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
		return &pb.AuthEnableResponse{}, as.AuthEnable()
	})
}

func (a authServer) AuthDisable(ctx context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	return changeUsers(ctx, a.s, r, func(as etcdauth.AuthStore, _ *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
		as.AuthDisable()
		return &pb.AuthDisableResponse{}, nil
	})
}

func (a authServer) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return readUsers(ctx, a.s, func(q asks) (*pb.AuthStatusResponse, error) {
		return &pb.AuthStatusResponse{Enabled: q.view.IsAuthEnabled(), AuthRevision: q.view.Revision()}, nil
	})
}

func (a authServer) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (_ *pb.AuthUserAddResponse, err error) {
	if err := checkName(r.Name); err != nil {
		return nil, err
	}
	if r.Options == nil || !r.Options.NoPassword {
		if r.HashedPassword, err = a.hashed(r.Password); err != nil {
			return nil, toStatus(err)
		}
	}
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.UserAdd)
}

func (a authServer) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (_ *pb.AuthUserChangePasswordResponse, err error) {
	if r.Password != "" {
		if r.HashedPassword, err = a.hashed(r.Password); err != nil {
			return nil, toStatus(err)
		}
	}
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.UserChangePassword)
}

func (a authServer) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	return readUsers(ctx, a.s, func(q asks) (*pb.AuthUserGetResponse, error) {
		if err := q.may(auth.Monitor); err != nil && r.Name != q.info.Username {
			return nil, err
		}
		return q.view.UserGet(r)
	})
}

func (a authServer) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	return readUsers(ctx, a.s, func(q asks) (*pb.AuthRoleGetResponse, error) {
		if err := q.may(auth.Monitor); err != nil && !q.view.HasRole(q.info.Username, r.Role) {
			return nil, err
		}
		return q.view.RoleGet(r)
	})
}

func (a authServer) UserList(ctx context.Context, r *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	return readUsers(ctx, a.s, func(q asks) (*pb.AuthUserListResponse, error) {
		if err := q.may(auth.Monitor); err != nil {
			return nil, err
		}
		return q.view.UserList(r)
	})
}

func (a authServer) RoleList(ctx context.Context, r *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	return readUsers(ctx, a.s, func(q asks) (*pb.AuthRoleListResponse, error) {
		if err := q.may(auth.Monitor); err != nil {
			return nil, err
		}
		return q.view.RoleList(r)
	})
}

func (a authServer) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.UserDelete)
}

func (a authServer) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.UserGrantRole)
}

func (a authServer) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.UserRevokeRole)
}

func (a authServer) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	if err := checkName(r.Name); err != nil {
		return nil, err
	}
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.RoleAdd)
}

func (a authServer) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.RoleDelete)
}

func (a authServer) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.RoleGrantPermission)
}

func (a authServer) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (*pb.AuthRoleRevokePermissionResponse, error) {
	return changeUsers(ctx, a.s, r, etcdauth.AuthStore.RoleRevokePermission)
}
