package auth

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
)

// Roles is a set of the built-in roles, which may do a part of what root may (docs/design/access.md). The zero value
// permits only root.
type Roles uint8

// The built-in roles.
const (
	Monitor Roles = 1 << iota
	Backup
	Join
)

var builtInRoles = []struct {
	role Roles
	name string
}{{Monitor, "braid-monitor"}, {Backup, "braid-backup"}, {Join, "braid-join"}}

// Permits is IsAdminPermitted, but also accepts an approved holder of any of some roles.
func (v *View) Permits(info *etcdauth.AuthInfo, roles Roles) error {
	err := v.IsAdminPermitted(info)
	if errors.Is(err, etcdauth.ErrPermissionDenied) && v.roles[info.Username]&roles != 0 {
		return nil
	}
	return err
}

// IsRangePermitted is etcd's check, but lets Backup read all keys: a continuous backup watches them.
func (v *View) IsRangePermitted(info *etcdauth.AuthInfo, key, end []byte) error {
	err := v.AuthStore.IsRangePermitted(info, key, end)
	if errors.Is(err, etcdauth.ErrPermissionDenied) && v.roles[info.Username]&Backup != 0 {
		return nil
	}
	return err
}

// rolesByUser returns the built-in roles that are in effect.
func (r *records) rolesByUser() map[string]Roles {
	roles := map[string]Roles{}
	for _, builtIn := range builtInRoles {
		for _, user := range r.approvalOf(builtIn.name).users {
			roles[user] |= builtIn.role
		}
	}
	return roles
}

// RoleState describes a built-in role.
type RoleState struct {
	Name    string
	Enabled bool
	// Holders have the role's rights. Pending users were granted the role, and get its rights from EnableRoles.
	Holders, Pending []string
}

// BuiltInRoles returns the state of each built-in role.
func (v *View) BuiltInRoles() (states []RoleState) {
	for _, builtIn := range builtInRoles {
		a := v.records.approvalOf(builtIn.name)
		pending := slices.DeleteFunc(v.records.grantees(builtIn.name), func(user string) bool { return v.roles[user]&builtIn.role != 0 })
		states = append(states, RoleState{Name: builtIn.name, Enabled: a.enabled, Holders: a.users, Pending: pending})
	}
	return states
}

// EnableRoles creates the built-in roles that do not exist, and approves all their holders. It needs root.
func (s *Store) EnableRoles(ctx context.Context) error {
	_, err := s.changeAsRoot(ctx, func(e editor) error {
		for _, builtIn := range builtInRoles {
			_, err := e.RoleAdd(&pb.AuthRoleAddRequest{Name: builtIn.name})
			if err != nil && !errors.Is(err, etcdauth.ErrRoleAlreadyExist) {
				return err
			}
			e.approvals[builtIn.name] = approval{enabled: true, users: e.records.grantees(builtIn.name)}
		}
		return nil
	})
	return err
}

// DisableRoles makes the built-in roles ordinary ones, and keeps their grants. It needs root.
func (s *Store) DisableRoles(ctx context.Context) error {
	_, err := s.changeAsRoot(ctx, func(e editor) error {
		clear(e.approvals)
		return nil
	})
	return err
}
