package auth

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// approvalField holds an approval in its role's record. etcd and release 0.9 treat it as an unknown field: they copy or
// drop it, and none of their requests can write it. Each occurrence is a user's name. The first is empty, so that a role
// without holders can be enabled.
const approvalField protowire.Number = 50001

// approval says that root has enabled a built-in role, and for whom (F8). A grant through etcd or release 0.9 does not
// extend it, because the name meant nothing there.
type approval struct {
	enabled bool
	users   []string
}

// approvalOf returns a role's approval, without the users who no longer hold the role. A malformed one is disabled.
func (r *records) approvalOf(name string) (a approval) {
	role := r.UnsafeGetRole(name)
	if role == nil {
		return approval{}
	}
	for rest := role.ProtoReflect().GetUnknown(); len(rest) > 0; {
		number, kind, n := protowire.ConsumeTag(rest)
		if number != approvalField || kind != protowire.BytesType {
			return approval{}
		}
		user, size := protowire.ConsumeString(rest[n:]) // Unmarshal has checked the length
		rest = rest[n+size:]
		a.enabled = true
		if r.holds(user, name) {
			a.users = append(a.users, user)
		}
	}
	return a
}

func (a approval) encode() (fields []byte) {
	if !a.enabled {
		return nil
	}
	for _, user := range slices.Concat([]string{""}, a.users) {
		fields = protowire.AppendTag(fields, approvalField, protowire.BytesType)
		fields = protowire.AppendString(fields, user)
	}
	return fields
}

func (r *records) holds(user, role string) bool {
	return slices.Contains(r.UnsafeGetUser(user).GetRoles(), role)
}

// grantees returns the sorted names of the users who hold a role, approved or not.
func (r *records) grantees(role string) (names []string) {
	for _, user := range r.UnsafeGetAllUsers() {
		if slices.Contains(user.Roles, role) {
			names = append(names, string(user.Name))
		}
	}
	return names
}

// approvals returns those of the built-in roles, by name.
func (r *records) approvals() map[string]approval {
	approvals := map[string]approval{}
	for _, builtIn := range builtInRoles {
		approvals[builtIn.name] = r.approvalOf(builtIn.name)
	}
	return approvals
}

// UserGrantRole approves a new holder of an enabled role.
func (e editor) UserGrantRole(r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	resp, err := e.AuthStore.UserGrantRole(r)
	if a := e.approvals[r.Role]; err == nil && a.enabled {
		a.users = append(a.users, r.User)
		e.approvals[r.Role] = a
	}
	return resp, err
}

// saveApprovals ends a change that began at a revision. etcd's store drops the field when it revokes a permission, so
// every change writes it again.
func (e editor) saveApprovals(began uint64) {
	for _, builtIn := range builtInRoles {
		role, a := e.records.UnsafeGetRole(builtIn.name), e.approvals[builtIn.name]
		if role == nil {
			continue
		}
		a.users = slices.DeleteFunc(a.users, func(user string) bool { return !e.records.holds(user, builtIn.name) })
		a.users = slices.Compact(slices.Sorted(slices.Values(a.users)))
		fields := a.encode()
		if slices.Equal(fields, role.ProtoReflect().GetUnknown()) {
			continue
		}
		role.ProtoReflect().SetUnknown(fields)
		e.records.UnsafePutRole(role)
		// Continuous backups and standbys copy the users only when the revision has changed.
		e.records.UnsafeSaveAuthRevision(max(e.records.UnsafeReadAuthRevision(), began+1))
	}
}
