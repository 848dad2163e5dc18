package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
)

// Answer is what a store said: a message, or a code and text. Shape is empty unless a stream broke
// a rule about which chunk carries what.
type Answer struct {
	Msg   proto.Message
	Code  codes.Code
	Text  string
	Shape string
}

// OK says whether the call succeeded.
func (a Answer) OK() bool { return a.Code == codes.OK }

func (a Answer) String() string {
	if !a.OK() {
		return fmt.Sprintf("%s: %s", a.Code, a.Text)
	}
	s := text(a.Msg)
	if a.Shape != "" {
		s += "   [" + a.Shape + "]"
	}
	return s
}

// Target is one store under test: its processes and a connection to each.
type Target struct {
	Name    string
	cluster *proc.Cluster
	conns   map[*proc.Node]*grpc.ClientConn
	node    *proc.Node           // gets the requests
	layout  *largecluster.Layout // nil if the store is one node
	// mayLag is set until node has served a linearizable request in its turn.
	mayLag bool
	// tamper, when set, stands between the store and the comparison: the planted bugs.
	tamper func(t *Target, r Request, call func(Request) Answer) Answer
}

const (
	startTimeout = 2 * time.Minute
	callTimeout  = time.Minute

	storageVersion = "3.7.0"
)

func startTarget(ctx context.Context, name, bin, dir string, args ...string) (*Target, error) {
	return startMembers(ctx, name, bin, dir, 1, args...)
}

// startMembers starts a cluster and connects to its first member.
func startMembers(ctx context.Context, name, bin, dir string, size int, args ...string) (*Target, error) {
	cluster, err := proc.NewCluster(bin, dir, size, args...)
	if err != nil {
		return nil, err
	}
	t := &Target{Name: name, cluster: cluster, node: cluster.Nodes[0], conns: map[*proc.Node]*grpc.ClientConn{}}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	err = cluster.Start(ctx)
	if err == nil {
		err = t.connect(ctx)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), t.close())
	}
	return t, nil
}

func (t *Target) connect(ctx context.Context) error {
	for _, n := range t.cluster.Nodes {
		conn, err := grpc.NewClient(n.Endpoint(),
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)))
		if err != nil {
			return err
		}
		t.conns[n] = conn
		// etcd sets its storage version in the background, up to seconds after it is ready.
		if err := proc.Poll(ctx, 20*time.Millisecond, func() (bool, error) {
			s, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}, grpc.WaitForReady(true))
			return s.GetStorageVersion() == storageVersion, err
		}); err != nil {
			return fmt.Errorf("waiting for storage version %s: %w", storageVersion, err)
		}
	}
	return nil
}

func (t *Target) conn() *grpc.ClientConn { return t.conns[t.node] }

func (t *Target) close() (err error) {
	for _, conn := range t.conns {
		err = errors.Join(err, conn.Close())
	}
	return errors.Join(err, t.cluster.Kill())
}

// restart kills all members the hard way and starts them again on their data: answers must not change.
func (t *Target) restart(ctx context.Context) error {
	if err := t.cluster.Kill(); err != nil {
		return err
	}
	startCtx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := t.cluster.Start(startCtx); err != nil {
		return fmt.Errorf("%s after kill -9: %w", t.Name, err)
	}
	for _, conn := range t.conns {
		conn.ResetConnectBackoff()
	}
	return nil
}

// String names the store, and in the large cluster the member that gets the requests.
func (t *Target) String() string {
	switch {
	case t.layout == nil:
		return t.Name
	case t.node == t.layout.Drained:
		return t.Name + " (member without replicas)"
	case t.node == t.layout.RegionsOnly:
		return t.Name + " (member without a replica of PD)"
	}
	return t.Name + " (voter of PD)"
}

// Do sends the request and returns what came back.
func (t *Target) Do(ctx context.Context, r Request) Answer {
	call := func(r Request) Answer { return t.call(ctx, r) }
	if t.tamper != nil {
		return t.tamper(t, r, call)
	}
	return call(r)
}

func (t *Target) call(ctx context.Context, r Request) Answer {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn := t.conn()
	if t.mayLag && !linearizable(r.Msg) {
		if err := catchUp(ctx, conn); err != nil {
			return Answer{Code: status.Code(err), Text: "failed to catch up: " + err.Error()}
		}
		t.mayLag = false
	}
	kv, maintenance, leases := pb.NewKVClient(conn), pb.NewMaintenanceClient(conn), pb.NewLeaseClient(conn)
	var msg proto.Message
	var err error
	shape := ""
	switch m := r.Msg.(type) {
	case *pb.RangeRequest:
		if r.Method == "RangeStream" {
			msg, shape, err = rangeStream(ctx, kv, m)
		} else {
			msg, err = kv.Range(ctx, m, grpc.WaitForReady(true))
		}
	case *pb.PutRequest:
		msg, err = kv.Put(ctx, m, grpc.WaitForReady(true))
	case *pb.DeleteRangeRequest:
		msg, err = kv.DeleteRange(ctx, m, grpc.WaitForReady(true))
	case *pb.TxnRequest:
		msg, err = kv.Txn(ctx, m, grpc.WaitForReady(true))
	case *pb.CompactionRequest:
		msg, err = kv.Compact(ctx, m, grpc.WaitForReady(true))
	case *pb.HashKVRequest:
		msg, err = maintenance.HashKV(ctx, m, grpc.WaitForReady(true))
	case *pb.StatusRequest:
		msg, err = maintenance.Status(ctx, m, grpc.WaitForReady(true))
	case *pb.MemberListRequest:
		msg, err = pb.NewClusterClient(conn).MemberList(ctx, m, grpc.WaitForReady(true))
	case *pb.LeaseGrantRequest:
		msg, err = leases.LeaseGrant(ctx, m, grpc.WaitForReady(true))
	case *pb.LeaseRevokeRequest:
		msg, err = leases.LeaseRevoke(ctx, m, grpc.WaitForReady(true))
	case *pb.LeaseKeepAliveRequest:
		msg, err = keepAlive(ctx, leases, m)
	case *pb.LeaseTimeToLiveRequest:
		msg, err = leases.LeaseTimeToLive(ctx, m, grpc.WaitForReady(true))
	case *pb.LeaseLeasesRequest:
		msg, err = leases.LeaseLeases(ctx, m, grpc.WaitForReady(true))
	default:
		panic(fmt.Sprintf("no call for %T", m))
	}
	if err != nil {
		s := status.Convert(err)
		return Answer{Code: s.Code(), Text: s.Message()}
	}
	t.mayLag = false
	if t.layout != nil {
		t.hideOtherMembers(msg)
	}
	return Answer{Msg: msg, Shape: shape}
}

// rangeStream merges the chunks. How many there are is the store's business; that only the last one
// carries header, more and count is the contract.
func rangeStream(ctx context.Context, kv pb.KVClient, req *pb.RangeRequest) (*pb.RangeResponse, string, error) {
	stream, err := kv.RangeStream(ctx, req, grpc.WaitForReady(true))
	if err != nil {
		return nil, "", err
	}
	merged := &pb.RangeResponse{}
	shape := ""
	for chunks := 0; ; chunks++ {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			if chunks == 0 {
				shape = "no chunk at all"
			}
			return merged, shape, nil
		}
		if err != nil {
			return nil, "", err
		}
		if merged.Header != nil || merged.More || merged.Count != 0 {
			shape = fmt.Sprintf("chunk %d, not the last, has header, more or count", chunks-1)
		}
		proto.Merge(merged, resp.RangeResponse)
	}
}
