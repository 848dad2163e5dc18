package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/task"
	"braid/gateway"
	"braid/raftstore/wal/walmem"
	"braid/router"
)

// All keys share one flow, so that fair queueing does not protect the application.
const (
	appPrefix   = "/tenants/app/"
	appWatched  = appPrefix + "watched/"
	appBulk     = appPrefix + "bulk/"
	appHeld     = appPrefix + "held" // see holdingKV
	appMutex    = appPrefix + "mutex"
	appElection = appPrefix + "election"
)

// refusalFixture is a node with authentication, and the means to take it to its limits.
type refusalFixture struct {
	*testNode
	// client is the application's, and uses link. neighbour is another client of the same user.
	client, neighbour, root *clientv3.Client
	link                    clientLink
	wal                     stallGate
	diskFull                atomic.Bool

	// cause lasts until relieve, which then calls undo and waits for floods.
	cause    context.Context
	endCause context.CancelFunc
	undo     []func()
	floods   sync.WaitGroup
}

func newRefusalFixture(t *testing.T, row refusalRow) *refusalFixture {
	f := &refusalFixture{testNode: newCluster(t, 1).nodes[0]}
	f.cause, f.endCause = context.WithCancel(t.Context())
	fs := walmem.New()
	fs.Inject(func(op walmem.Op) error { return f.wal.pass(op.Kind == "write") })
	f.tune.logFS = fs
	f.tune.segmentBytes = 1 << 20
	f.tune.diskUsage = func(string) (diskspace.Usage, error) {
		if f.diskFull.Load() {
			return diskspace.Usage{Capacity: 2 << 30}, nil
		}
		return diskspace.Usage{Capacity: 2 << 30, Available: 1 << 30}, nil
	}
	f.tune.adjustGateway = func(cfg *gateway.Config) {
		cfg.KV = holdingKV{cfg.KV.(*router.Router), f.cause.Done()}
		if row.limits != nil {
			row.limits(f, cfg)
		}
	}
	if row.tune != nil {
		row.tune(f)
	}
	f.start(f.testNode)

	f.root = f.dial("root")
	ctx := within(t)
	for _, name := range []string{"root", "app"} {
		f.noError(second(f.root.UserAdd(ctx, name, "pw")))
		f.noError(second(f.root.RoleAdd(ctx, name)))
		f.noError(second(f.root.UserGrantRole(ctx, name, name)))
	}
	f.noError(second(f.root.RoleGrantPermission(ctx, "app", appPrefix, clientv3.GetPrefixRangeEnd(appPrefix), clientv3.PermissionType(clientv3.PermReadWrite))))
	f.noError(second(f.root.AuthEnable(ctx)))
	f.neighbour = f.dial("app")
	f.client = f.dial("app", grpc.WithContextDialer(f.link.dial))
	return f
}

// dial returns a client with gRPC's smallest window, so that what it does not read waits in the node.
func (f *refusalFixture) dial(user string, opts ...grpc.DialOption) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{f.address()}, Username: user, Password: "pw", Logger: zap.NewNop(), MaxCallSendMsgSize: 8 << 20,
		DialTimeout: patience, // also bounds a session's first renewal
		DialOptions: append(opts, grpc.WithStaticStreamWindowSize(64<<10)),
	})
	f.noError(err)
	f.t.Cleanup(func() { client.Close() })
	return client
}

func (f *refusalFixture) address() string { return f.cfg.AdvertiseClientURLs[0].Host }

// relieve ends the cause of a refusal. It may be called again.
func (f *refusalFixture) relieve() {
	f.endCause()
	steps := f.undo
	f.undo = nil
	for _, undo := range steps {
		undo()
	}
	f.floods.Wait()
}

func (f *refusalFixture) stall(gate *stallGate) {
	gate.Lock()
	f.undo = append(f.undo, gate.Unlock)
}

func (f *refusalFixture) fillDisk() {
	f.diskFull.Store(true)
	f.eventually("NOSPACE is raised", func() bool { return len(f.n.users.Alarms()) > 0 })
	f.undo = append(f.undo, func() {
		f.diskFull.Store(false)
		f.eventually("the node sees the free space", func() bool {
			_, full := f.n.store.Disk.DiskFull()
			return !full
		})
		f.noError(second(f.root.AlarmDisarm(within(f.t), &clientv3.AlarmMember{})))
	})
}

// fill writes values below a prefix.
func (f *refusalFixture) fill(prefix string, count, valueBytes int) {
	for i := range count {
		f.noError(second(f.neighbour.Put(f.cause, fmt.Sprint(prefix, i), strings.Repeat("v", valueBytes))))
	}
}

func (f *refusalFixture) expectRefusal(text string, err error) {
	f.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		f.t.Fatalf("got %v, want %q", err, text)
	}
}

// flood has clients repeat a request until relieve, and returns once one was refused with a text.
func (f *refusalFixture) flood(clients int, text string, request func(context.Context) error) {
	f.t.Helper()
	failures := make(chan error, 1)
	for range clients {
		f.repeat(request, failures)
	}
	f.expectRefusal(text, awaitValue(f.t, "a refusal", failures))
}

// refusalPause leaves the CPU to other tests.
const refusalPause = 100 * time.Millisecond

// repeat sends a request until relieve. It reports the failures for which the channel, if any, has room.
func (f *refusalFixture) repeat(request func(context.Context) error, failures chan<- error) {
	f.floods.Go(func() {
		for task.Sleep(f.cause, refusalPause) == nil {
			if err := request(f.cause); err != nil {
				select {
				case failures <- err:
				default:
				}
			}
		}
	})
}

func awaitValue[V any](t *testing.T, what string, from <-chan V) (v V) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(patience):
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}

// holdingKV keeps requests for appHeld running, with their places and their memory, until released is closed.
type holdingKV struct {
	*router.Router
	released <-chan struct{}
}

func (h holdingKV) hold(key []byte) {
	if string(key) == appHeld {
		<-h.released
	}
}

func (h holdingKV) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	h.hold(r.Key)
	return h.Router.Put(ctx, r)
}

func (h holdingKV) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	resp, err := h.Router.Range(ctx, r)
	if err == nil {
		h.hold(r.Key)
	}
	return resp, err
}

func (h holdingKV) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	h.hold(r.Key)
	return h.Router.DeleteRange(ctx, r)
}

func (h holdingKV) RangeStream(ctx context.Context, r *pb.RangeRequest, send func(*pb.RangeResponse) error) error {
	h.hold(r.Key)
	return h.Router.RangeStream(ctx, r, send)
}

// clientLink is a client's connection, which a test can stall or break.
type clientLink struct {
	dials, reads stallGate
	current      atomic.Pointer[linkConn]
}

type linkConn struct {
	net.Conn
	reads *stallGate
}

func (l *clientLink) dial(ctx context.Context, address string) (net.Conn, error) {
	if err := l.dials.pass(true); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	linked := &linkConn{conn, &l.reads}
	l.current.Store(linked)
	return linked, nil
}

func (c *linkConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, errors.Join(err, c.reads.pass(true))
}

// disconnected breaks the application's connection, and lets it reconnect after meanwhile has run.
func (f *refusalFixture) disconnected(meanwhile func()) {
	f.link.dials.Lock()
	defer f.link.dials.Unlock()
	conn := f.client.ActiveConnection()
	before := conn.GetState()
	f.noError(f.link.current.Load().Close())
	if !conn.WaitForStateChange(within(f.t), before) {
		f.t.Fatal("the client did not notice the loss of its connection")
	}
	meanwhile()
}
