package gateway_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
	"braid/mvcc"
	"braid/watchsvc"
)

// tightFixture holds 100 values of 64 KiB, and has memory for a response with about half of them.
type tightFixture struct {
	*fixture
	t  *testing.T
	kv pb.KVClient

	fragment bool // for watchPast
}

func startTight(t *testing.T, change func(*gateway.Config)) *tightFixture {
	f := &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) {
		c.Memory = gateway.MemoryLimits{ResponseMax: 10 << 20, Responses: 1 << 20}
		if change != nil {
			change(c)
		}
	}, "k10")}
	f.kv = pb.NewKVClient(f.conn)
	for i := range 100 {
		f.until("a put", func() bool {
			_, err := f.kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: make([]byte, 64<<10)})
			return err == nil
		})
	}
	return f
}

func firstKeys(limit int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: limit}
}

func (f *tightFixture) until(what string, ok func() bool) {
	f.t.Helper()
	for began := time.Now(); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			f.t.Fatalf("timed out waiting for %s: %+v", what, f.server.ResponseMemory())
		}
	}
}

func (f *tightFixture) awaitFree() {
	f.t.Helper()
	f.until("memory to be freed", func() bool { return f.server.ResponseMemory().Used == 0 })
}

// dialStalling returns a connection whose streams receive little before they are read.
func (f *tightFixture) dialStalling() *grpc.ClientConn {
	conn, err := grpc.NewClient(f.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { conn.Close() })
	return conn
}

// stall leaves enough lists unread to use up a connection's share.
func (f *tightFixture) stall(ctx context.Context) *grpc.ClientConn {
	conn := f.dialStalling()
	for range 3 {
		f.until("a response to begin", func() bool {
			s, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
			if err != nil || s.SendMsg(firstKeys(7)) != nil {
				return false
			}
			header, _ := s.Header() // nil if the request failed
			return header != nil
		})
	}
	return conn
}

func (f *tightFixture) postJSON(path string, body io.Reader) (int, string) {
	f.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Post("http://"+f.addr+path, "application/json", body)
	if err != nil {
		f.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		f.t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func TestResponseOverBudget(t *testing.T) {
	f := startTight(t, nil)
	_, rangeErr := f.kv.Range(t.Context(), firstKeys(0))
	repeated := &pb.TxnRequest{} // reads one value, but sends it many times
	for range 100 {
		repeated.Success = append(repeated.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k00")}}})
	}
	_, txnErr := f.kv.Txn(t.Context(), repeated)
	for _, err := range []error{rangeErr, txnErr} {
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "page the range") {
			t.Errorf("got %v", err)
		}
	}
	if resp, err := f.kv.Range(t.Context(), firstKeys(30)); len(resp.GetKvs()) != 30 {
		t.Errorf("a page: %v", err)
	}
	for limit, want := range map[int]int{10: http.StatusOK, 30: http.StatusTooManyRequests} {
		if code, _ := f.postJSON("/v3/kv/range", strings.NewReader(fmt.Sprintf(`{"key":"AA==","range_end":"AA==","limit":%d}`, limit))); code != want {
			t.Errorf("%d keys as JSON: status %d, want %d", limit, code, want)
		}
	}
	keys := 0
	stream, err := f.kv.RangeStream(t.Context(), firstKeys(0))
	for err == nil {
		var resp *pb.RangeStreamResponse
		resp, err = stream.Recv()
		keys += len(resp.GetRangeResponse().GetKvs())
	}
	if err != io.EOF || keys != 100 {
		t.Errorf("streamed %d keys: %v", keys, err)
	}
	f.awaitFree()
}

func TestListsWaitForUnsentResponses(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.RequestTimeout = 10 * time.Minute })
	for _, disconnect := range []bool{false, true} {
		ctx, cancel := context.WithCancel(t.Context())
		conn := f.stall(ctx)
		kv := pb.NewKVClient(conn)
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				if resp, err := kv.Range(t.Context(), firstKeys(20)); len(resp.GetKvs()) != 20 && !disconnect {
					t.Errorf("list: %v", err)
				}
			})
		}
		f.until("the lists to queue", func() bool { return f.server.ResponseMemory().Waiting == 10 })
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")}); err != nil {
			t.Error(err)
		}
		if resp, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}); len(resp.GetKvs()) != 1 {
			t.Errorf("small list: %v", err)
		}
		if disconnect {
			conn.Close()
		}
		cancel()
		wg.Wait()
		f.awaitFree()
	}
}

func TestStalledClientIsEvicted(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.RequestTimeout = time.Second })
	kv := pb.NewKVClient(f.stall(t.Context()))
	f.until("a list", func() bool {
		_, err := kv.Range(t.Context(), firstKeys(2))
		return err == nil
	})
	f.until("the eviction to be counted", func() bool {
		page := httptest.NewRecorder()
		f.server.MetricsHandler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		_, value, found := strings.Cut(page.Body.String(), "\nbraid_memory_stalled_clients_closed_total ")
		return found && value[0] != '0'
	})
	f.awaitFree()
}

func TestJSONRequestLimit(t *testing.T) {
	f := &tightFixture{t: t, fixture: start(t, nil)}
	put := func(bytes int) io.Reader {
		return strings.NewReader(`{"key":"aw==","value":"` + base64.StdEncoding.EncodeToString(make([]byte, bytes)) + `"}`)
	}
	if code, text := f.postJSON("/v3/kv/put", put(1535<<10)); code != http.StatusOK {
		t.Errorf("largest value: %d %s", code, text)
	}
	for name, body := range map[string]io.Reader{"declared": put(3 << 20), "chunked": io.MultiReader(put(3 << 20))} {
		if code, text := f.postJSON("/v3/kv/put", body); code != http.StatusTooManyRequests || !strings.Contains(text, "JSON body over 4194304") {
			t.Errorf("%s: %d %s", name, code, text)
		}
	}
}

// bulkHistory has small puts at revisions 2 and 3, and 8 MiB of events under "b" at revision 4.
// Revision 5 deletes keys under "c", whose previous values are as large. Revisions 6 to 133 do so
// under "d", one key each.
type bulkHistory struct{}

var bulkValue = make([]byte, 64<<10)

func (bulkHistory) CompleteThrough() mvcc.Revision { return 133 }
func (bulkHistory) Floor() mvcc.Revision           { return 0 }
func (bulkHistory) Collected() mvcc.Revision       { return 0 }
func (bulkHistory) TrackIdle() (uint64, bool)      { return 0, false }
func (bulkHistory) Remote() bool                   { return false }
func (bulkHistory) Awaited()                       {}
func (bulkHistory) AwaitedThrough(mvcc.Revision)   {}
func (bulkHistory) FilterRevoked()                 {}
func (bulkHistory) Led() bool                      { return true }
func (bulkHistory) Watched(bool)                   {}

func (bulkHistory) Reachable(mvcc.Span, mvcc.Revision) bool { return true }

// GetLocal fails as if the keys were on another store.
func (bulkHistory) GetLocal(*watchsvc.Lookup) bool { return false }

func (bulkHistory) GetAll(_ context.Context, lookups []watchsvc.Lookup) error {
	for i := range lookups {
		l := &lookups[i]
		l.Version, l.Found = mvcc.Version{Key: l.Key, Value: bulkValue, Mod: 1, Create: 1, Version: 1}, true
	}
	return nil
}

func (bulkHistory) Events(_ context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	all := []mvcc.Version{{Key: []byte("a"), Mod: 2, Create: 2, Version: 1}, {Key: []byte("aa"), Mod: 3, Create: 3, Version: 1}}
	for i := range 128 {
		all = append(all, mvcc.Version{Key: fmt.Appendf(nil, "b%03d", i), Value: bulkValue, Mod: 4, Create: 4, Version: 1})
	}
	for i := range 128 {
		all = append(all, mvcc.Version{Key: fmt.Appendf(nil, "c%03d", i), Mod: 5})
	}
	for i := range 128 {
		all = append(all, mvcc.Version{Key: fmt.Appendf(nil, "d%03d", i), Mod: mvcc.Revision(6 + i)})
	}
	for _, v := range all {
		if v.Mod >= from && v.Mod <= to && spans[0].Contains(v.Key) {
			if err := fn(&v); err != nil {
				return err
			}
		}
	}
	return nil
}

func bulkHub(t *testing.T) *watchsvc.Hub {
	hub := watchsvc.NewHub(watchsvc.Options{History: bulkHistory{}, Current: bulkHistory{}.CompleteThrough})
	t.Cleanup(hub.Close)
	hub.Attach(mvcc.Span{}, 133, bulkHistory{})
	return hub
}

// watchPast receives events until it has enough or the watcher is canceled.
func (f *tightFixture) watchPast(key, end string, enough int) (events int, compacted int64) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()
	stream, err := pb.NewWatchClient(f.conn).Watch(ctx, grpc.MaxCallRecvMsgSize(16<<20))
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
			Key: []byte(key), RangeEnd: []byte(end), StartRevision: 2, PrevKv: true, Fragment: f.fragment,
		}}})
	}
	for err == nil && events < enough && compacted == 0 {
		var resp *pb.WatchResponse
		resp, err = stream.Recv()
		events, compacted = events+len(resp.GetEvents()), resp.GetCompactRevision()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return events, compacted
}

func TestWatchOfHugeRevision(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.Watches = bulkHub(t) })
	for _, c := range []struct {
		key, end    string
		all, events int
		compacted   int64
	}{{"a", "b050", 52, 52, 0}, {"a", "c", 130, 2, 5}, {"c", "c050", 50, 50, 0}, {"c", "e", 256, 0, 6}, {"d", "e", 128, 128, 0}} {
		if events, compacted := f.watchPast(c.key, c.end, c.all); events != c.events || compacted != c.compacted {
			t.Errorf("%+v: got %d events, compacted at %d", c, events, compacted)
		}
		f.awaitFree()
	}
	f.fragment = true
	if events, compacted := f.watchPast("c", "e", 256); events != 256 || compacted != 0 {
		t.Errorf("in fragments: got %d events, compacted at %d", events, compacted)
	}
}

// sentMessages is a stats handler that keeps each sent message with a copy.
type sentMessages struct{ sync.Map }

func (*sentMessages) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*sentMessages) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*sentMessages) HandleConn(context.Context, stats.ConnStats)                       {}

func (s *sentMessages) HandleRPC(_ context.Context, event stats.RPCStats) {
	if out, ok := event.(*stats.OutPayload); ok {
		if m, ok := out.Payload.(proto.Message); ok {
			s.Store(proto.Clone(m), m)
		}
	}
}

func TestSentMessagesAreNotReused(t *testing.T) {
	var sent sentMessages
	f := startTight(t, func(c *gateway.Config) {
		c.Watches, c.ServerOptions = bulkHub(t), []grpc.ServerOption{grpc.StatsHandler(&sent)}
	})
	f.watchPast("a", "b", 2)
	req := firstKeys(0)
	req.KeysOnly = true
	stream, err := f.kv.RangeStream(t.Context(), req)
	for err == nil {
		_, err = stream.Recv()
	}
	messages := 0
	for then, now := range sent.Range {
		if messages++; !proto.Equal(then.(proto.Message), now.(proto.Message)) {
			t.Errorf("sent %v, which became %v", then, now)
		}
	}
	if err != io.EOF || messages < 105 {
		t.Errorf("%d messages, %v", messages, err)
	}
}

func TestUnsentHugeResponseIsChargedItsOverhead(t *testing.T) {
	f := startTight(t, func(c *gateway.Config) { c.Memory.SendOverhead = 0.5 })
	const keys = 70
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s, err := f.dialStalling().NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Range_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.SendMsg(firstKeys(keys)); err != nil {
		t.Fatal(err)
	}
	if header, err := s.Header(); header == nil {
		t.Fatalf("the response did not begin: %v", err)
	}
	if ratio := float64(f.server.ResponseMemory().Used) / (keys * 64 << 10); ratio < 1.5 || ratio > 1.51 {
		t.Errorf("the response is charged %.3f times its values", ratio)
	}
	cancel()
	// The header precedes the data, so the cancellation may overtake it. gRPC then leaves the buffers to the collector.
	f.until("memory to be collected", func() bool {
		runtime.GC()
		return f.server.ResponseMemory().Used == 0
	})
}
