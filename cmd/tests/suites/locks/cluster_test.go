//go:build linux

// Package locks checks the contract of the Lock and Election services on real processes.
package locks

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/metadata"

	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: time.Minute, Interval: 20 * time.Millisecond, Attempt: 5 * time.Second}

const (
	// user may read and write the keys below root, and no others.
	user, password = "app", "pw"
	root, rootEnd  = "/", "0"
	// longTTL is in seconds, and outlasts every test.
	longTTL = 24 * 3600
)

// cluster is three members with audit logs, which tell how a call ended after its client has left.
type cluster struct {
	*tc.Cluster
	auth  bool
	conns []*grpc.ClientConn // by member, without retries
}

func start(t *testing.T, auth bool, args ...string) *cluster {
	// Lease IDs are spread evenly, so the keys of /lock/b and /vote/b lie in two regions each.
	args = append(args, "--region-split-keys=/lock/b/4,/vote/b/4", "--unsafe-no-fsync")
	c := &cluster{Cluster: tc.New(t, bounds, tc.Braid(t), 3, args...), auth: auth}
	for i, n := range c.Nodes {
		n.Args = append(n.Args, "--audit-log="+c.auditPath(i))
	}
	c.StartAll()
	quickly := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: bounds.Interval, Multiplier: 1, MaxDelay: bounds.Interval},
		MinConnectTimeout: bounds.Timeout,
	})
	for _, n := range c.Nodes {
		c.conns = append(c.conns, tc.Conn(t, n.Endpoint(), quickly))
	}
	if auth {
		c.AddUser(user, password, tc.Span{Start: root, End: rootEnd})
		c.EnableAuth(password)
		c.LogIn("root", password)
	}
	return c
}

// logIn returns a context with a new token of the user, if the cluster needs one.
func (c *cluster) logIn(ctx context.Context, member int) (context.Context, error) {
	if !c.auth {
		return ctx, nil
	}
	resp, err := pb.NewAuthClient(c.conns[member]).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
	if err != nil {
		return nil, err
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token), nil
}

// service is one of the two services.
type service string

const (
	lock     service = "Lock"
	election service = "Campaign"
)

// claim is what the calls of one caller ask for.
type claim struct {
	service service
	name    string
	lease   int64
}

func (cl claim) key() string { return fmt.Sprintf("%s/%x", cl.name, cl.lease) }

// grant is the response of a successful Lock or Campaign.
type grant struct {
	key      string
	revision int64
	leader   *v3electionpb.LeaderKey // nil for a lock
}

// acquire calls Lock or Campaign.
func (cl claim) acquire(ctx context.Context, conn *grpc.ClientConn) (grant, error) {
	if cl.service == lock {
		resp, err := v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(cl.name), Lease: cl.lease})
		return grant{key: string(resp.GetKey()), revision: resp.GetHeader().GetRevision()}, err
	}
	req := &v3electionpb.CampaignRequest{Name: []byte(cl.name), Lease: cl.lease, Value: []byte(cl.key())}
	resp, err := v3electionpb.NewElectionClient(conn).Campaign(ctx, req)
	return grant{string(resp.GetLeader().GetKey()), resp.GetHeader().GetRevision(), resp.GetLeader()}, err
}

// release calls Unlock or Resign, and returns the header's revision.
func (g grant) release(ctx context.Context, conn *grpc.ClientConn) (int64, error) {
	if g.leader == nil {
		resp, err := v3lockpb.NewLockClient(conn).Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte(g.key)})
		return resp.GetHeader().GetRevision(), err
	}
	resp, err := v3electionpb.NewElectionClient(conn).Resign(ctx, &v3electionpb.ResignRequest{Leader: g.leader})
	return resp.GetHeader().GetRevision(), err
}

// keys reads all keys, and the current revision.
func keys(ctx context.Context, conn *grpc.ClientConn) ([]*mvccpb.KeyValue, int64, error) {
	resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(root), RangeEnd: []byte(rootEnd)})
	return resp.GetKvs(), resp.GetHeader().GetRevision(), err
}

type auditedOperation struct{ Op, Key string }

type auditRecord struct {
	Method, User, Error string
	Operations          []auditedOperation
	Arguments           map[string]string
	Uncertain           bool
}

// ends reports whether the record is that of a Lock or Campaign call for the claim.
func (r auditRecord) ends(cl claim) bool {
	return filepath.Base(r.Method) == string(cl.service) && r.Arguments["lease"] == fmt.Sprint(cl.lease)
}

func (r auditRecord) has(op, key string) bool {
	return slices.Contains(r.Operations, auditedOperation{op, key})
}

func (c *cluster) auditPath(member int) string {
	return filepath.Join(c.Dir, fmt.Sprintf("audit-%d.log", member))
}

// audited returns a member's records that name a claim's lease or key.
func (c *cluster) audited(member int, cl claim) (records []auditRecord, err error) {
	text, err := os.ReadFile(c.auditPath(member))
	if err != nil {
		return nil, err
	}
	key, lease := []byte(cl.key()), fmt.Append(nil, cl.lease)
	for line := range bytes.Lines(text) {
		// The last line may still be being written, and a kill may truncate one.
		if !bytes.Contains(line, key) && !bytes.Contains(line, lease) || !json.Valid(line) {
			continue
		}
		var r auditRecord
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, nil
}
