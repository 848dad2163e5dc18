package auth

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
)

// editor is etcd's auth store over the records of a change.
type editor struct {
	etcdauth.AuthStore
	records *records
	// approvals are written to the records when the change ends.
	approvals map[string]approval
}

// RoleGrantPermission replaces every earlier grant of the range. etcd's store looks only at the first permission with
// the same key, and otherwise adds a second one for the range, so that the wider of the two stays in force.
func (e editor) RoleGrantPermission(r *pb.AuthRoleGrantPermissionRequest) (*pb.AuthRoleGrantPermissionResponse, error) {
	resp, err := e.AuthStore.RoleGrantPermission(r)
	if err != nil {
		return nil, err
	}
	sameRange := func(p *authpb.Permission) bool {
		return bytes.Equal(p.Key, r.Perm.Key) && bytes.Equal(p.RangeEnd, r.Perm.RangeEnd)
	}
	role := e.records.GetRole(r.Name)
	first := slices.IndexFunc(role.KeyPermission, sameRange)
	kept := role.KeyPermission[first]
	kept.PermType = r.Perm.PermType
	role.KeyPermission = slices.DeleteFunc(role.KeyPermission, func(p *authpb.Permission) bool { return p != kept && sameRange(p) })
	e.records.UnsafePutRole(role)
	return resp, nil
}
