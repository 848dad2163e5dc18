// Package roles says which methods of Braid's own services the built-in roles may call, and implements braid roles;
// see docs/design/access.md.
package roles

import (
	"context"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/roles/rolespb"
	"braid/gateway/auth"
)

// Methods returns gateway.Config.RoleMethods. A response to auth.Monitor must hold no value and no secret.
func Methods() map[string]auth.Roles {
	return map[string]auth.Roles{
		// A backup tells Braid from etcd by it, and a joining node learns whether its name was removed.
		adminpb.Admin_PDStatus_FullMethodName:        auth.Monitor | auth.Backup | auth.Join,
		adminpb.Admin_ListRegions_FullMethodName:     auth.Monitor,
		adminpb.Admin_ClusterStatus_FullMethodName:   auth.Monitor,
		adminpb.Admin_SchedulerStatus_FullMethodName: auth.Monitor,
		adminpb.Admin_ExplainRegion_FullMethodName:   auth.Monitor,
		doctorpb.Doctor_Examine_FullMethodName:       auth.Monitor,
		rolespb.Roles_List_FullMethodName:            auth.Monitor,
		standbypb.Standby_Status_FullMethodName:      auth.Monitor,
		backuppb.Backup_Export_FullMethodName:        auth.Backup,
	}
}

// Server implements rolespb.RolesServer. The gateway has confirmed Users before each call.
type Server struct {
	rolespb.UnimplementedRolesServer
	Users *auth.Store
	// SetEnabled is gateway.Server.SetRolesEnabled.
	SetEnabled func(context.Context, bool) error
}

// List implements rolespb.RolesServer.
func (s *Server) List(context.Context, *rolespb.Request) (*rolespb.Response, error) {
	resp := &rolespb.Response{}
	for _, r := range s.Users.Latest().BuiltInRoles() {
		resp.Roles = append(resp.Roles, &rolespb.Role{Name: r.Name, Enabled: r.Enabled, Holders: asBytes(r.Holders), Pending: asBytes(r.Pending)})
	}
	return resp, nil
}

// Enable implements rolespb.RolesServer.
func (s *Server) Enable(ctx context.Context, req *rolespb.Request) (*rolespb.Response, error) {
	if err := s.SetEnabled(ctx, true); err != nil {
		return nil, err
	}
	return s.List(ctx, req)
}

// Disable implements rolespb.RolesServer.
func (s *Server) Disable(ctx context.Context, req *rolespb.Request) (*rolespb.Response, error) {
	if err := s.SetEnabled(ctx, false); err != nil {
		return nil, err
	}
	return s.List(ctx, req)
}

func asBytes(names []string) (list [][]byte) {
	for _, name := range names {
		list = append(list, []byte(name))
	}
	return list
}
