package gateway

import (
	"cmp"
	"context"
	"encoding/base64"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"golang.org/x/crypto/bcrypt"

	"braid/gateway/auth"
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

// bounded runs something for the time of a request, and returns the header for the revision that it returns.
func (a authServer) bounded(ctx context.Context, do func(ctx context.Context) (int64, error)) (*pb.ResponseHeader, error) {
	rctx, cancel := context.WithTimeout(ctx, a.s.cfg.RequestTimeout)
	defer cancel()
	rev, err := do(rctx)
	if err != nil {
		return nil, toStatus(timeUp(err, rctx, ctx))
	}
	h := &pb.ResponseHeader{Revision: rev}
	a.s.header.fill(h)
	return h, nil
}

// change changes users and roles, as root.
func (a authServer) change(ctx context.Context, do func(etcdauth.AuthStore) error) (*pb.ResponseHeader, error) {
	return a.bounded(ctx, func(ctx context.Context) (int64, error) {
		rev, err := a.s.cfg.Auth.Change(ctx, do)
		return int64(rev), err
	})
}

// look reads users and roles.
func (a authServer) look(ctx context.Context, do func(asks) error) (*pb.ResponseHeader, error) {
	return a.bounded(ctx, func(ctx context.Context) (int64, error) {
		rev, err := a.s.cfg.Auth.Read(ctx, func(v *auth.View, info *etcdauth.AuthInfo) error { return do(asks{view: v, info: info}) })
		return int64(rev), err
	})
}

// hashed is a password as it is kept.
func (a authServer) hashed(password string) (string, error) {
	h, err := bcrypt.GenerateFromPassword([]byte(password), a.s.cfg.Auth.BcryptCost())
	return base64.StdEncoding.EncodeToString(h), err
}

func (a authServer) AuthEnable(ctx context.Context, _ *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) error { return as.AuthEnable() })
	if err != nil {
		return nil, err
	}
	return &pb.AuthEnableResponse{Header: h}, nil
}

func (a authServer) AuthDisable(ctx context.Context, _ *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) error {
		as.AuthDisable()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &pb.AuthDisableResponse{Header: h}, nil
}

func (a authServer) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	resp := &pb.AuthStatusResponse{}
	h, err := a.look(ctx, func(q asks) error {
		resp.Enabled, resp.AuthRevision = q.view.IsAuthEnabled(), q.view.Revision()
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (resp *pb.AuthUserAddResponse, err error) {
	if err := checkName(r.Name); err != nil {
		return nil, err
	}
	if r.Options == nil || !r.Options.NoPassword {
		if r.HashedPassword, err = a.hashed(r.Password); err != nil {
			return nil, toStatus(err)
		}
	}
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.UserAdd(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserChangePassword(ctx context.Context, r *pb.AuthUserChangePasswordRequest) (resp *pb.AuthUserChangePasswordResponse, err error) {
	if r.Password != "" {
		if r.HashedPassword, err = a.hashed(r.Password); err != nil {
			return nil, toStatus(err)
		}
	}
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.UserChangePassword(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (resp *pb.AuthUserGetResponse, err error) {
	h, err := a.look(ctx, func(q asks) (err error) {
		if err := q.may(auth.Monitor); err != nil && r.Name != q.info.Username {
			return err
		}
		resp, err = q.view.UserGet(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (resp *pb.AuthRoleGetResponse, err error) {
	h, err := a.look(ctx, func(q asks) (err error) {
		if err := q.may(auth.Monitor); err != nil && !q.view.HasRole(q.info.Username, r.Role) {
			return err
		}
		resp, err = q.view.RoleGet(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserList(ctx context.Context, r *pb.AuthUserListRequest) (resp *pb.AuthUserListResponse, err error) {
	h, err := a.look(ctx, func(q asks) (err error) {
		if err := q.may(auth.Monitor); err != nil {
			return err
		}
		resp, err = q.view.UserList(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleList(ctx context.Context, r *pb.AuthRoleListRequest) (resp *pb.AuthRoleListResponse, err error) {
	h, err := a.look(ctx, func(q asks) (err error) {
		if err := q.may(auth.Monitor); err != nil {
			return err
		}
		resp, err = q.view.RoleList(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (resp *pb.AuthUserDeleteResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.UserDelete(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (resp *pb.AuthUserGrantRoleResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.UserGrantRole(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (resp *pb.AuthUserRevokeRoleResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.UserRevokeRole(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (resp *pb.AuthRoleAddResponse, err error) {
	if err := checkName(r.Name); err != nil {
		return nil, err
	}
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.RoleAdd(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (resp *pb.AuthRoleDeleteResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.RoleDelete(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleGrantPermission(ctx context.Context, r *pb.AuthRoleGrantPermissionRequest) (resp *pb.AuthRoleGrantPermissionResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.RoleGrantPermission(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}

func (a authServer) RoleRevokePermission(ctx context.Context, r *pb.AuthRoleRevokePermissionRequest) (resp *pb.AuthRoleRevokePermissionResponse, err error) {
	h, err := a.change(ctx, func(as etcdauth.AuthStore) (err error) {
		resp, err = as.RoleRevokePermission(r)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Header = h
	return resp, nil
}
