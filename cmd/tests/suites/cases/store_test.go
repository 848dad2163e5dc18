// Package cases holds histories from the field, told in issues of etcd, Kubernetes and TiKV, as
// tests against real processes: what happened there, what is right, and that it is right here, with
// all keys in one region and again straddling three. What can be said of etcd too is said in etcd's
// own terms; docs/differences.md names the places where another answer is followed.
//
// Sizes are small by default, so that the package runs with every change; -full runs the sizes of
// the reports. Time bounds are the same in both forms, except as checkP99 says. No request may fail or
// be retried until a test calls expectFaults.
//
// BRAID_BIN names the binary; without it braid is built from the repository.
package cases

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var full = flag.Bool("full", false, "run the sizes of the reports instead of small ones")

var (
	production = flag.Bool("production", false, tc.ProductionUsage)
	onEtcd     = flag.Bool("etcd", false, "run on etcd, as a control; see README.md")
)

// etcdP99 is what `go run ./bench -mode storm -only etcd` says of this machine.
var etcdP99 = flag.Duration("etcd-p99", 0, "p99 of puts to etcd on this machine during a storm of leases; without it a storm's bound is twice the store's own p99 before")

var bounds = tc.Bounds{Timeout: time.Minute, Interval: 100 * time.Millisecond, Command: time.Minute}

func TestMain(m *testing.M) {
	// The parallel tests mostly wait, so by default more of them run than a small machine has cores.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	m.Run()
}

// parallel marks a test that mostly waits. With -full, it measures and so runs alone.
func parallel(t *testing.T) {
	if !*full {
		t.Parallel()
	}
}

// scaled picks a size.
func scaled(small, fullSize int) int {
	if *full {
		return fullSize
	}
	return small
}

// checkP99 fails if more than 1% of the times exceed the limit. A small run has so few that one stall of the machine
// would decide, so there each client may exceed the limit twice, but never by a second.
func checkP99(t *testing.T, what string, times []time.Duration, clients int, limit time.Duration) {
	t.Helper()
	slow, allowed := 0, max(len(times)/100, scaled(2*clients, 0))
	for _, d := range times {
		if d > limit {
			slow++
		}
	}
	longest := quantile(times, 1)
	t.Logf("%d of %d %s took more than %v; the longest took %v", slow, len(times), what, limit, longest)
	if *full && slow > allowed {
		target.Miss(t, "%s: %d of %d %s took more than %v", t.Name(), slow, len(times), what, limit)
	} else if len(times) == 0 || slow > allowed || !*full && longest > limit+time.Second {
		t.Errorf("too many %s are slow (%d may be), one stalled, or there were none", what, allowed)
	}
}

// layout is how the key space is cut at the start. The keys b, k and t lie in A, B and C of the
// second one.
type layout struct{ name, splits string }

var (
	oneRegion  = layout{"one region", ""}
	straddling = layout{"straddling", "h,p"}
	layouts    = []layout{oneRegion, straddling}
)

// store is a running cluster and the clients of its nodes.
type store struct {
	*proc.Cluster
	t     *testing.T
	conns []*grpc.ClientConn
	// user is who conns belong to. Both are anonymous without -production.
	user, root tc.Credentials
	// compactors are root's clients of the nodes.
	compactors []pb.KVClient
	// faulty is set once the test kills, pauses or partitions nodes.
	faulty atomic.Bool
}

// expectFaults permits requests to fail as they may during an election.
func (s *store) expectFaults() { s.faulty.Store(true) }

// start runs a cluster of size nodes, which ends with the test.
func start(t *testing.T, size int, l layout, args ...string) *store {
	t.Helper()
	c := l.prepare(t, size, args...)
	if size == 1 && !*full {
		// These tests bound memory growth. At small sizes, garbage would vary by as much as the bounds allow.
		c.Nodes[0].Env = []string{"GOGC=50"}
	}
	return startPrepared(c)
}

func (l layout) prepare(t *testing.T, size int, args ...string) *tc.Cluster {
	if *onEtcd {
		if l.splits != "" {
			t.Skip("etcd has no regions")
		}
		return tc.New(t, bounds, tc.Etcd(t), size, args...)
	}
	if l.splits != "" {
		args = append(args, "--region-split-keys="+l.splits)
	}
	return tc.New(t, bounds, tc.Braid(t), size, args...)
}

func startPrepared(c *tc.Cluster) *store {
	c.T.Helper()
	s := &store{Cluster: c.Cluster, t: c.T}
	if *production {
		s.root = c.StartProduction()
		s.user = c.Credentials()
	} else {
		c.StartAll()
	}
	for i, n := range c.Nodes {
		s.conns = append(s.conns, s.user.Conn(c.T, n.Endpoint()))
		s.compactors = append(s.compactors, pb.NewKVClient(s.root.Conn(c.T, n.Endpoint())))
		if *production {
			s.get(i, &pb.RangeRequest{Key: []byte("none")}) // logs in before any fault
		}
	}
	return s
}

// with returns the store for a subtest, or over other connections.
func (s *store) with(t *testing.T, conns ...*grpc.ClientConn) *store {
	return &store{Cluster: s.Cluster, t: t, conns: conns, user: s.user, root: s.root, compactors: s.compactors}
}

// revive starts a node that was killed and waits until the test's connection to it is up again: gRPC
// lets longer and longer pauses pass between its attempts to reach a node that is away.
func (s *store) revive(node int) {
	s.t.Helper()
	tc.Must(s.t, s.Nodes[node].Start(bounds.Context(s.t)))
	s.conns[node].ResetConnectBackoff()
	s.get(node, &pb.RangeRequest{Key: []byte("a"), CountOnly: true})
}

// whenAvailable repeats an idempotent request that faults make fail. Without faults it tries once.
func (s *store) whenAvailable(ctx context.Context, request func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		if err = request(ctx); status.Code(err) != codes.Unavailable || !s.faulty.Load() || proc.Wait(ctx, 50*time.Millisecond) != nil {
			return err
		}
	}
}

// kv speaks to a node without retries and with answers of any size.
func (s *store) kv(node int) pb.KVClient { return pb.NewKVClient(s.conns[node]) }

// client is etcd's own client, which knows all nodes.
func (s *store) client() *clientv3.Client {
	s.t.Helper()
	return tc.Dial(s.t, clientv3.Config{Endpoints: s.Endpoints(), DialTimeout: time.Minute,
		TLS: tc.Value(s.user.TLS())(s.t), Username: s.user.User, Password: s.user.Password})
}

var unlimited = grpc.MaxCallRecvMsgSize(math.MaxInt32)

// put and its like fail the test when they are refused.
func (s *store) put(key, value string) int64 {
	s.t.Helper()
	r, err := s.kv(0).Put(bounds.Context(s.t), &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
	if err != nil {
		s.t.Fatalf("put %s: %v", key, err)
	}
	return r.Header.Revision
}

func (s *store) txn(ops ...*pb.RequestOp) int64 {
	s.t.Helper()
	r, err := s.kv(0).Txn(bounds.Context(s.t), &pb.TxnRequest{Success: ops})
	if err != nil {
		s.t.Fatalf("txn: %v", err)
	}
	return r.Header.Revision
}

func (s *store) compact(rev int64) {
	s.t.Helper()
	if _, err := s.compactors[0].Compact(bounds.Context(s.t), &pb.CompactionRequest{Revision: rev}); err != nil {
		s.t.Fatalf("compact at %d: %v", rev, err)
	}
}

func (s *store) get(node int, r *pb.RangeRequest) *pb.RangeResponse {
	s.t.Helper()
	var resp *pb.RangeResponse
	err := s.whenAvailable(s.t.Context(), func(ctx context.Context) (err error) {
		resp, err = s.kv(node).Range(ctx, r, unlimited)
		return err
	})
	if err != nil {
		s.t.Fatalf("range %v: %v", r, err)
	}
	return resp
}

func (s *store) revision() int64 {
	s.t.Helper()
	return s.get(0, &pb.RangeRequest{Key: []byte("none")}).Header.Revision
}

func opPut(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

func opDelete(key, end string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
}

// refused says whether an error is etcd's of that code and text.
func refused(err error, code codes.Code, text string) bool {
	s, ok := status.FromError(err)
	return ok && s.Code() == code && strings.HasSuffix(s.Message(), text)
}

const (
	textCompacted = "mvcc: required revision has been compacted"
	textFuture    = "mvcc: required revision is a future revision"
	textDuplicate = "etcdserver: duplicate key given in txn request"
)

// watching is one watch stream on one node.
type watching struct {
	t      *testing.T
	stream pb.Watch_WatchClient
}

// watch opens a stream; opts may lower the client's limits.
func (s *store) watch(ctx context.Context, node int, opts ...grpc.CallOption) *watching {
	s.t.Helper()
	stream, err := pb.NewWatchClient(s.conns[node]).Watch(ctx, opts...)
	tc.Must(s.t, err)
	return &watching{s.t, stream}
}

func (w *watching) create(r *pb.WatchCreateRequest) {
	w.t.Helper()
	tc.Must(w.t, w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
}

func (w *watching) askProgress() error {
	return w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
}

func (w *watching) next() *pb.WatchResponse {
	w.t.Helper()
	r, err := w.stream.Recv()
	if err != nil {
		w.t.Fatalf("watch: %v", err)
	}
	return r
}

// created takes the answer to create.
func (w *watching) created() *pb.WatchResponse {
	w.t.Helper()
	r := w.next()
	if !r.Created || r.Canceled {
		w.t.Fatalf("watch was answered %v", r)
	}
	return r
}

// awaitStart puts a watched key, takes its event from each watch and returns its revision. That shows that the
// watches have reached their start, which they need a quorum for.
func (s *store) awaitStart(key string, watches ...*watching) int64 {
	s.t.Helper()
	rev := s.put(key, "")
	for _, w := range watches {
		if r := w.next(); len(r.Events) != 1 || r.Events[0].Kv.ModRevision != rev {
			s.t.Fatalf("got %v, want the event at %d", r, rev)
		}
	}
	return rev
}

func event(e *mvccpb.Event) string {
	return fmt.Sprintf("%s %s@%d", e.Type, e.Kv.Key, e.Kv.ModRevision)
}

// braid runs an admin command against a node and decodes its JSON.
func (s *store) braid(node int, into any, args ...string) error {
	if *onEtcd {
		s.t.Skip("etcd has no regions")
	}
	n := s.Nodes[node]
	args = append(args, s.root.Flags()...)
	if into != nil {
		args = append(args, "-o", "json")
	}
	out, err := bounds.Run(s.t, n.Bin, append(args, "--endpoints="+n.ClientURL(), "--command-timeout=50s")...).Result()
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}

// pauseScheduler keeps regions, replicas and leaders where they are.
func (s *store) pauseScheduler() {
	s.t.Helper()
	tc.Must(s.t, s.braid(0, nil, "scheduler", "pause"))
}

// awaitCompaction waits until a node's watches know of a compaction that another node acknowledged.
func (s *store) awaitCompaction(node int, rev int64) {
	s.t.Helper()
	if err := proc.Poll(bounds.Context(s.t), 50*time.Millisecond, func() (bool, error) {
		var pd struct{ CompactRevision int64 }
		err := s.braid(node, &pd, "pd", "status")
		return pd.CompactRevision >= rev, err
	}); err != nil {
		s.t.Fatalf("node %d has not learned of the compaction at %d: %v", node, rev, err)
	}
}

// leaders are who leads what, as node numbers; -1 when it is not known.
type leaders struct {
	oracle  int
	regions []regionLeader // in key order
}

type regionLeader struct {
	id   uint64
	node int
}

// leaders asks a node.
func (s *store) leaders(node int) (leaders, error) {
	type group struct {
		ID              uint64
		LeaderStoreName string
	}
	var pd group
	var list struct{ Regions []group }
	if err := s.braid(node, &pd, "pd", "status"); err != nil {
		return leaders{}, err
	}
	err := s.braid(node, &list, "region", "list")
	l := leaders{oracle: s.nodeNamed(pd.LeaderStoreName)}
	for _, r := range list.Regions {
		l.regions = append(l.regions, regionLeader{r.ID, s.nodeNamed(r.LeaderStoreName)})
	}
	return l, err
}

// nodeNamed returns the number of a node, or -1.
func (s *store) nodeNamed(name string) int {
	return slices.IndexFunc(s.Nodes, func(n *proc.Node) bool { return n.Name == name })
}

// settled waits until every group has a leader, asking one node.
func (s *store) settled(node int) (l leaders) {
	s.t.Helper()
	bounds.Eventually(s.t, "finding the leaders", func(context.Context) (err error) {
		l, err = s.leaders(node)
		if err == nil && (l.oracle < 0 || len(l.regions) == 0 || slices.ContainsFunc(l.regions, func(r regionLeader) bool { return r.node < 0 })) {
			err = fmt.Errorf("they are %+v", l)
		}
		return err
	})
	return l
}

// rss is the resident memory of a node in MiB.
func (s *store) rss(node int) int64 {
	s.t.Helper()
	b, err := s.Nodes[node].RSS()
	tc.Must(s.t, err)
	return b >> 20
}

// metric reads one unlabelled value of a node's metrics page.
func (s *store) metric(node int, name string) float64 {
	s.t.Helper()
	return tc.Value(s.user.Metric(s.t.Context(), s.Nodes[node].ClientURL(), name))(s.t)
}

// quantile is the q-th part of some durations, which it sorts.
func quantile(d []time.Duration, q float64) time.Duration {
	if len(d) == 0 {
		return 0
	}
	slices.Sort(d)
	return d[min(len(d)-1, int(q*float64(len(d))))]
}

// perLayoutParallel is perLayout for a test that mostly waits.
func perLayoutParallel(t *testing.T, run func(t *testing.T, l layout)) {
	parallel(t)
	perLayout(t, func(t *testing.T, l layout) {
		parallel(t)
		run(t, l)
	})
}

// perLayout runs a test once on each layout.
func perLayout(t *testing.T, run func(t *testing.T, l layout)) {
	for _, l := range layouts {
		t.Run(l.name, func(t *testing.T) { run(t, l) })
	}
}
