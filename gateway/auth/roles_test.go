package auth_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/gateway/auth"
	"braid/gateway/auth/authtest"
)

const backupRole = "braid-backup"

// rolesFixture has authentication on, and the users root, u and v. u holds an ordinary role named braid-backup.
type rolesFixture struct {
	t     *testing.T
	s     *auth.Store
	known *authtest.Node
	root  context.Context
}

func newRolesFixture(t *testing.T) *rolesFixture {
	stores, known := nodes(t, 1)
	enable(t, stores[0])
	f := &rolesFixture{t, stores[0], known[0], login(t, stores[0], "root", "pw")}
	f.change(addUser("v", "pw"), addRole(backupRole), grant("u", backupRole))
	return f
}

func (f *rolesFixture) change(changes ...func(etcdauth.AuthStore) error) {
	f.t.Helper()
	for _, do := range changes {
		change(f.t, f.root, f.s, do)
	}
}

func (f *rolesFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// changeInEtcd changes the records with etcd's store alone, as etcd and release 0.9 do.
func (f *rolesFixture) changeInEtcd(changes ...func(etcdauth.AuthStore) error) {
	f.t.Helper()
	for _, do := range changes {
		fence, settings := f.known.Settings()
		changed, err := auth.ChangeAsEtcd(settings, do)
		f.must(err)
		_, err = f.known.ChangeSettings(f.root, fence+1, changed)
		f.must(err)
	}
}

// want checks the listing of braid-backup, and that exactly its holders have its rights.
func (f *rolesFixture) want(state string) {
	f.t.Helper()
	f.must(f.s.Sync(f.root))
	v := f.s.Latest()
	role := v.BuiltInRoles()[1]
	if got := fmt.Sprint(role.Enabled, role.Holders, role.Pending); got != state {
		f.t.Errorf("enabled, holders and pending: got %s, want %s", got, state)
	}
	for _, user := range []string{"u", "v"} {
		info := &etcdauth.AuthInfo{Username: user, Revision: v.Revision()}
		holds := slices.Contains(role.Holders, user)
		if (v.Permits(info, auth.Backup) == nil) != holds || (v.IsRangePermitted(info, []byte("z"), nil) == nil) != holds {
			f.t.Errorf("the rights of %s do not match the holders %q", user, role.Holders)
		}
		if v.Permits(info, auth.Monitor|auth.Join) == nil || v.IsAdminPermitted(info) == nil || v.IsPutPermitted(info, []byte("z")) == nil {
			f.t.Errorf("%s has a right beyond its role", user)
		}
	}
}

func revoke(user, role string) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.UserRevokeRole(&pb.AuthUserRevokeRoleRequest{Name: user, Role: role})
		return err
	}
}

func deleteRole(name string) func(etcdauth.AuthStore) error {
	return func(as etcdauth.AuthStore) error {
		_, err := as.RoleDelete(&pb.AuthRoleDeleteRequest{Role: name})
		return err
	}
}

func grantAndRevokeAKey(as etcdauth.AuthStore) error {
	_, granted := as.RoleGrantPermission(&pb.AuthRoleGrantPermissionRequest{Name: backupRole, Perm: &authpb.Permission{Key: []byte("x")}})
	_, revoked := as.RoleRevokePermission(&pb.AuthRoleRevokePermissionRequest{Role: backupRole, Key: []byte("x")})
	return errors.Join(granted, revoked)
}

func TestRolesNeedEnabling(t *testing.T) {
	f := newRolesFixture(t)
	f.want("false [] [u]")
	if err := f.s.EnableRoles(login(t, f.s, "u", "pw")); !errors.Is(err, etcdauth.ErrPermissionDenied) {
		t.Errorf("enabling without root: %v", err)
	}
	f.must(f.s.EnableRoles(f.root))
	f.want("true [u] []")
	f.change(grant("v", backupRole), grantAndRevokeAKey)
	f.want("true [u v] []")
	f.change(revoke("u", backupRole))
	f.want("true [v] []")
	f.must(f.s.DisableRoles(f.root))
	f.want("false [] [v]")
	f.must(f.s.EnableRoles(f.root))
	f.change(deleteRole(backupRole), addRole(backupRole), grant("u", backupRole))
	f.want("false [] [u]")
}

// Backups and standbys notice a change only by the revision, and each new revision ends all JWTs.
func TestEnablingRaisesTheRevisionOnlyForAChange(t *testing.T) {
	f := newRolesFixture(t)
	f.must(f.s.EnableRoles(f.root))
	for i, step := range []struct {
		do     func(context.Context) error
		raises uint64
	}{{f.s.EnableRoles, 0}, {f.s.DisableRoles, 1}, {f.s.DisableRoles, 0}, {f.s.EnableRoles, 1}} {
		before := f.s.Revision()
		f.must(step.do(f.root))
		if got := f.s.Revision() - before; got != step.raises {
			t.Errorf("step %d raised the revision by %d, want %d", i, got, step.raises)
		}
	}
}

func TestChangesInEtcdGiveNoRights(t *testing.T) {
	f := newRolesFixture(t)
	f.changeInEtcd(addRole("other"))
	f.want("false [] [u]")
	f.must(f.s.EnableRoles(f.root))
	f.changeInEtcd(grant("v", backupRole))
	f.want("true [u] [v]")
	f.change(addUser("unrelated", "pw"))
	f.want("true [u] [v]")
	f.change(grant("v", backupRole))
	f.want("true [u v] []")

	f.change(revoke("v", backupRole))
	f.changeInEtcd(grant("v", backupRole), revoke("u", backupRole))
	f.want("true [] [v]")
	f.must(f.s.EnableRoles(f.root))
	f.want("true [v] []")
	f.changeInEtcd(deleteRole(backupRole), addRole(backupRole), grant("v", backupRole))
	f.want("false [] [v]")
}
