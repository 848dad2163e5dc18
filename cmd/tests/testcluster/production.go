//go:build linux

package testcluster

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// ProductionUsage describes the flag -production, which several suites have.
const ProductionUsage = "use TLS on all ports, and run clients as a user with a password and without the root role"

// EnableProductionAuth adds root and a user who may read and write all keys, and enables authentication.
func EnableProductionAuth(ctx context.Context, anonymous Credentials, endpoint string) (user, root Credentials, err error) {
	user, root = anonymous, anonymous
	user.User, user.Password = "app", "app-password"
	root.User, root.Password = "root", "root-password"
	conn, err := anonymous.Dial(endpoint)
	if err != nil {
		return user, root, err
	}
	defer conn.Close()
	auth := clientv3.NewAuthFromAuthClient(pb.NewAuthClient(conn), nil)
	return user, root, errors.Join(addUser(ctx, auth, user.User, user.Password, AllKeys), enableAuth(ctx, auth, root.Password))
}

// StartProduction is StartAll with TLS, authentication and bcrypt's default cost. Clients are then those of a user
// without the root role. Commands run as root, whose credentials it returns.
func (c *Cluster) StartProduction() (root Credentials) {
	c.T.Helper()
	c.RequireTLS("")
	for _, n := range c.Nodes {
		n.Args = slices.DeleteFunc(n.Args, func(arg string) bool { return arg == cheapPasswords })
	}
	c.StartAll()
	user, root, err := EnableProductionAuth(c.Bounds.Context(c.T), c.Credentials(), c.Nodes[0].Endpoint())
	Must(c.T, err)
	c.LogIn(user.User, user.Password)
	c.Flags = append(c.Flags, root.Flags()...)
	return root
}
