package randomhistory

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A recording tries every user with every password, so it needs nothing from the generator.
var (
	users     = []string{"ann", "bob", "zoë"}
	passwords = []string{"first", "second", "third"}
	roles     = []string{"readers", "writers", "others"}
)

// EnableAuth creates root if need be, and enables authentication.
func EnableAuth(ctx context.Context, c *clientv3.Client) error {
	if _, err := c.UserAdd(ctx, "root", RootPassword); except(err, rpctypes.ErrUserAlreadyExist) != nil {
		return err
	}
	if _, err := c.UserGrantRole(ctx, "root", "root"); err != nil {
		return err
	}
	_, err := c.AuthEnable(ctx)
	return err
}

func (g *Generator) switchAuth(ctx context.Context) error {
	enable := g.chance(60)
	switch {
	case g.NoAuth || g.NoAuthSwitch:
		return nil
	case enable:
		return EnableAuth(ctx, g.client)
	}
	_, err := g.client.AuthDisable(ctx)
	return err
}

func (g *Generator) changeUser(ctx context.Context) (err error) {
	user, password, role, n := pick(g, users...), pick(g, passwords...), pick(g, roles...), g.rng.IntN(100)
	switch {
	case g.NoAuth:
	case n < 35:
		_, err = g.client.UserAdd(ctx, user, password)
	case n < 40:
		_, err = g.client.UserAddWithOptions(ctx, "certificate-only", "", &clientv3.UserAddOptions{NoPassword: true})
	case n < 60:
		_, err = g.client.UserChangePassword(ctx, user, password)
	case n < 85:
		_, err = g.client.UserGrantRole(ctx, user, role)
	case n < 92:
		_, err = g.client.UserRevokeRole(ctx, user, role)
	default:
		_, err = g.client.UserDelete(ctx, user)
	}
	return except(err, rpctypes.ErrUserAlreadyExist, rpctypes.ErrUserNotFound, rpctypes.ErrRoleNotFound, rpctypes.ErrRoleNotGranted)
}

func (g *Generator) changeRole(ctx context.Context) (err error) {
	role, key, end, n := pick(g, roles...), pick(g, "a", "d"), pick(g, "", "g", "\x00"), g.rng.IntN(100)
	kind := clientv3.PermissionType(pick(g, clientv3.PermRead, clientv3.PermWrite, clientv3.PermReadWrite))
	switch {
	case g.NoAuth:
	case n < 40:
		_, err = g.client.RoleAdd(ctx, role)
	case n < 80:
		_, err = g.client.RoleGrantPermission(ctx, role, key, end, kind)
	case n < 92:
		_, err = g.client.RoleRevokePermission(ctx, role, key, end)
	default:
		_, err = g.client.RoleDelete(ctx, role)
	}
	return except(err, rpctypes.ErrRoleAlreadyExist, rpctypes.ErrRoleNotFound, rpctypes.ErrPermissionNotGranted)
}
