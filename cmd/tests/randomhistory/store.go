// Package randomhistory writes seeded random histories to any store that speaks etcd's API, and
// tells whether two stores hold the same one.
//
// It checks copies (a standby, a restored backup) against their original. It does not judge the
// original's responses: the differential suite does that.
//
// A Generator writes. Record reads all that a client can see of a quiet store into a Recording,
// which outlives the store. Diff compares two recordings, and Await a recording with a store that
// is still catching up.
package randomhistory

import (
	"context"
	"crypto/tls"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// RootPassword is the password of root, which a Generator creates and never changes.
const RootPassword = "root-password"

// Store says how to reach a cluster, or one of its members.
type Store struct {
	Endpoints []string
	TLS       *tls.Config
}

// Dial returns a client that logs in as root whenever the store has authentication enabled.
func (s Store) Dial(ctx context.Context) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: s.Endpoints, TLS: s.TLS, Username: "root", Password: RootPassword,
		DialTimeout: 30 * time.Second, Logger: zap.NewNop(),
	})
}
