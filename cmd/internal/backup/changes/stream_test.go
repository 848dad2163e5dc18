package changes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"braid/cmd/internal/rpc/adminpb"
	"braid/mvcc"
)

// fake is an etcd or a Braid. Its watches send one event per fragment if they may, and can break after a few.
type fake struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedMaintenanceServer
	adminpb.UnimplementedAdminServer

	listener *bufconn.Listener

	mu         sync.Mutex
	braid      bool
	cluster    uint64
	history    [][]*mvccpb.Event // by revision
	floor      int64
	breakAfter int   // events; zero means never
	omit       int64 // a revision that watches leave out
	// onePass lets a watch that starts behind by more than a pass deliver only that, as a busy etcd in effect does.
	onePass bool
	// fragmenting counts the watches that asked for fragments.
	fragmenting int
	// timeouts is how many of the next reads time out.
	timeouts int
	snapshot []byte
}

func newFake(t *testing.T) (*fake, *Source) {
	f := serveFake(t)
	return f, openFakes(t, f, f)
}

func serveFake(t *testing.T) *fake {
	f := &fake{listener: bufconn.Listen(1 << 20), cluster: 7, history: make([][]*mvccpb.Event, 2)}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, f)
	pb.RegisterWatchServer(server, f)
	pb.RegisterMaintenanceServer(server, f)
	adminpb.RegisterAdminServer(server, f)
	go server.Serve(f.listener)
	t.Cleanup(server.Stop)
	return f
}

// openFakes returns a source with two endpoints.
func openFakes(t *testing.T, a, b *fake) *Source {
	listeners := map[string]*bufconn.Listener{"a": a.listener, "b": b.listener}
	source, err := Open(Config{Endpoints: []string{"a", "b"}, Timeout: time.Minute, Dial: func(endpoint string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		return grpc.NewClient("passthrough:///fake", append(options, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listeners[endpoint].DialContext(ctx) }))...)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { source.Close() })
	return source
}

func (f *fake) locked(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// write adds a revision. "-k" deletes k, and "k=v" puts it.
func (f *fake) write(changes ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	rev := int64(len(f.history))
	var events []*mvccpb.Event
	for _, c := range changes {
		key, value, _ := strings.Cut(c, "=")
		e := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), ModRevision: rev, CreateRevision: rev, Version: 1}}
		if key, deleted := strings.CutPrefix(c, "-"); deleted {
			e = &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: rev}}
		}
		events = append(events, e)
	}
	f.history = append(f.history, events)
}

func (f *fake) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: f.cluster, Revision: int64(len(f.history) - 1)}
}

func (f *fake) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.timeouts > 0 {
		f.timeouts--
		return nil, context.DeadlineExceeded
	}
	if r.Revision > 0 && r.Revision < f.floor {
		return nil, rpctypes.ErrGRPCCompacted
	}
	return &pb.RangeResponse{Header: f.header()}, nil
}

func (f *fake) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return nil, rpctypes.ErrGRPCEmptyKey
}

func (f *fake) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: "3.7.0", Leader: 1}, nil
}

func (f *fake) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	return stream.Send(&pb.SnapshotResponse{Blob: f.snapshot})
}

func (f *fake) PDStatus(ctx context.Context, r *adminpb.PDStatusRequest) (*adminpb.PDStatusResponse, error) {
	if f.braid {
		return &adminpb.PDStatusResponse{}, nil
	}
	return f.UnimplementedAdminServer.PDStatus(ctx, r)
}

func (f *fake) Watch(stream pb.Watch_WatchServer) error {
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	next, sent := req.GetCreateRequest().StartRevision, 0
	var began int64
	fragment := req.GetCreateRequest().Fragment
	f.locked(func() {
		if began = f.header().Revision; fragment {
			f.fragmenting++
		}
	})
	for created := true; stream.Context().Err() == nil; created = false {
		f.mu.Lock()
		header, history, floor, limit, omit := f.header(), f.history, f.floor, f.breakAfter, f.omit
		f.mu.Unlock()
		if start := req.GetCreateRequest().StartRevision; f.onePass && start+passRevisions <= began {
			history = history[:start+passRevisions]
		}
		if next < floor {
			return stream.Send(&pb.WatchResponse{Header: header, Canceled: true, CompactRevision: floor})
		}
		if created || next >= int64(len(history)) {
			if err := stream.Send(&pb.WatchResponse{Header: header, Created: created}); err != nil {
				return err
			}
			time.Sleep(time.Millisecond)
		}
		for ; next < int64(len(history)); next++ {
			for i, e := range history[next] {
				if sent++; sent == limit {
					return rpctypes.ErrGRPCNoLeader
				}
				switch last := i == len(history[next])-1; {
				case next == omit:
				case fragment:
					stream.Send(&pb.WatchResponse{Header: header, Events: []*mvccpb.Event{e}, Fragment: !last})
				case last:
					stream.Send(&pb.WatchResponse{Header: header, Events: history[next]})
				}
			}
		}
	}
	return nil
}

func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func follow(t *testing.T, source *Source, from Cursor, o SpoolOptions) *Stream {
	st := source.Follow(from, o)
	t.Cleanup(func() {
		if err := st.Close(); err != nil {
			t.Error(err)
		}
	})
	return st
}

func eventually(t *testing.T, ok func() bool) {
	t.Helper()
	for ctx := patient(t); !ok(); time.Sleep(time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatal("timed out")
		}
	}
}

func describe(r Revision) (changes []string) {
	for _, v := range r.Versions {
		if v.Tombstone() {
			changes = append(changes, "-"+string(v.Key))
		} else {
			changes = append(changes, fmt.Sprintf("%s=%s", v.Key, v.Value))
		}
	}
	return changes
}

func TestRevisionsArriveWholeThroughBrokenWatchesAndTheSpool(t *testing.T) {
	for name, o := range map[string]SpoolOptions{
		"memory":       {},
		"disk":         {MemoryBytes: 1 << 10, Dir: t.TempDir()},
		"no disk":      {MemoryBytes: 1 << 10},
		"disk is full": {MemoryBytes: 1 << 10, Dir: t.TempDir(), Free: func() (uint64, error) { return 0, nil }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, source := newFake(t)
			f.breakAfter, f.braid = 61, name != "no disk"
			random := rand.New(rand.NewPCG(1, 2))
			var want [][]string
			for i := range 100 {
				changes := []string{fmt.Sprint("a=", i), "-b", fmt.Sprint("c=", i)}[:1+random.IntN(3)]
				want = append(want, changes)
				f.write(append([]string{"-a"}, changes...)...)
			}
			st := follow(t, source, Cursor{Revision: 1}, o)
			if name == "disk" {
				eventually(t, func() (all bool) { st.update(func() { all = st.received == 101 }); return all })
				if n := st.spool.Bytes(); n < 10*o.MemoryBytes {
					t.Fatalf("only %d bytes were spooled", n)
				}
			}
			for next := mvcc.Revision(2); next <= 101; {
				list, err := st.Next(patient(t), random.IntN(2000))
				if err != nil {
					t.Fatal(err)
				}
				for _, r := range list {
					if got := describe(r); r.Number != next || !reflect.DeepEqual(got, want[next-2]) || r.Versions[0].Sub != 1 {
						t.Fatalf("revision %d is %q, want %d with %q", r.Number, got, next, want[next-2])
					}
					next++
				}
			}
			eventually(t, func() bool { return !st.State(101).CurrentAt.IsZero() })
			if files, _ := os.ReadDir(o.Dir); len(files) > 0 {
				t.Errorf("%d files are left", len(files))
			}
		})
	}
}

func TestBacklogIsReadByManyWatchers(t *testing.T) {
	for name, o := range map[string]SpoolOptions{"disk": {MemoryBytes: 4 << 20, Dir: t.TempDir()}, "no disk": {MemoryBytes: 1 << 20}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, source := newFake(t)
			f.onePass = true
			st, next := (*Stream)(nil), mvcc.Revision(2)
			for _, revisions := range []int{4500, 1, 2500} { // the last reach the watch that began in the future
				for range revisions {
					f.write("k=v")
				}
				if st == nil {
					st = follow(t, source, Cursor{Revision: 1}, o)
				}
				for end, seen := next+mvcc.Revision(revisions), (time.Time{}); next < end; {
					list, err := st.Next(patient(t), 1<<20)
					if err != nil {
						t.Fatalf("at revision %d: %v", next, err)
					}
					for _, r := range list {
						if r.Number != next || r.Seen.Before(seen) {
							t.Fatalf("revision %d at %v, want %d after %v", r.Number, r.Seen, next, seen)
						}
						next, seen = next+1, r.Seen
					}
				}
			}
		})
	}
}

func TestSourceThatCannotContinue(t *testing.T) {
	for name, tc := range map[string]struct {
		change  func(*fake)
		final   error
		problem string
	}{
		"compacted":     {change: func(f *fake) { f.write("d=4"); f.floor = 4 }, final: ErrCompacted},
		"went back":     {change: func(f *fake) { f.history = f.history[:3] }, final: ErrDiverged},
		"overtook":      {change: func(f *fake) { f.history = f.history[:3]; f.write("b=other", "-a"); f.write("c=3") }, final: ErrDiverged},
		"other deletes": {change: func(f *fake) { f.history = f.history[:3]; f.write("b=2"); f.write("c=3") }, final: ErrDiverged},
		"gap":           {change: func(f *fake) { f.write("c=3"); f.write("d=4"); f.omit = 4 }, problem: "revision 5 instead of 4"},
		"other cluster": {change: func(f *fake) { f.write("c=3"); f.cluster++ }, problem: "another cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, source := newFake(t)
			f.write("a=1")
			f.write("b=2", "-a")
			_, cursor, err := source.Read(patient(t), 3)
			if err != nil {
				t.Fatal(err)
			}
			other := &fake{cluster: f.cluster, history: append(f.history[:0:0], f.history...)}
			tc.change(other)
			f.locked(func() { f.cluster, f.history, f.floor, f.omit = other.cluster, other.history, other.floor, other.omit })
			st, ctx := follow(t, source, cursor, SpoolOptions{}), patient(t)
			if tc.final == nil {
				eventually(t, func() bool { return strings.Contains(fmt.Sprint(st.State(3).Problem), tc.problem) })
				var cancel func()
				ctx, cancel = context.WithCancel(ctx)
				cancel()
				tc.final = context.Canceled
			}
			if list, err := st.Next(ctx, 1<<20); !errors.Is(err, tc.final) {
				t.Fatalf("%v, %v", list, err)
			}
		})
	}
}

// Early etcd 3.5 releases drop the deletions at the compaction revision.
func TestCompactionAtTheCursor(t *testing.T) {
	f, source := newFake(t)
	f.write("a=1")
	f.write("-a")
	_, cursor, err := source.Read(patient(t), 3)
	if err != nil {
		t.Fatal(err)
	}
	f.locked(func() { f.floor, f.omit = 3, 3 })
	f.write("b=2")
	if list, err := follow(t, source, cursor, SpoolOptions{}).Next(patient(t), 0); err != nil || list[0].Number != 4 {
		t.Fatalf("%v, %v", list, err)
	}
}

func TestCompactionRevision(t *testing.T) {
	f, source := newFake(t)
	for range 20 {
		f.write("a=1")
	}
	for floor := mvcc.Revision(2); floor <= 21; floor++ {
		f.locked(func() { f.floor = int64(floor) })
		for _, known := range []mvcc.Revision{-1, floor - 1, floor, 21} {
			if got, err := source.Compaction(patient(t), known); got != max(floor, known) || err != nil {
				t.Fatalf("compacted at %d, known %d: %d, %v", floor, known, got, err)
			}
		}
	}
}
