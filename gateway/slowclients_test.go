package gateway_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/gateway"
	"braid/mvcc"
	"braid/router"
	"braid/watchsvc"
)

// putHistory adds to a bulkHistory one put of 64 KiB to "w" at each revision.
type putHistory struct{ bulkHistory }

func (h putHistory) Events(ctx context.Context, from, to mvcc.Revision, spans []mvcc.Span, fn func(*mvcc.Version) error) error {
	if !spans[0].Contains([]byte("w")) {
		return h.bulkHistory.Events(ctx, from, to, spans, fn)
	}
	for rev := from; rev <= to; rev++ {
		if err := fn(&mvcc.Version{Key: []byte("w"), Value: bulkValue, Mod: rev, Create: 1, Version: int64(rev)}); err != nil {
			return err
		}
	}
	return nil
}

// crowd is a gateway with small pools in a node's proportions. It evicts nobody, so a client that stalls stands for one
// that is as slow as it likes.
type crowd struct {
	*tightFixture
	hub        *watchsvc.Hub
	secureAddr string
	tls        *tls.Config
}

func startCrowd(t *testing.T) *crowd { return startEvictingCrowd(t, time.Hour) }

// startEvictingCrowd counts a client as stalled after half of requestTimeout.
func startEvictingCrowd(t *testing.T, requestTimeout time.Duration) *crowd {
	const share = 16 << 20
	hub := watchsvc.NewHub(watchsvc.Options{History: putHistory{}, Current: putHistory{}.CompleteThrough, TotalQueueBytes: share / 2})
	t.Cleanup(hub.Close)
	hub.Attach(mvcc.Span{}, putHistory{}.CompleteThrough(), putHistory{})
	c := &crowd{hub: hub, tightFixture: &tightFixture{t: t, fixture: start(t, func(c *gateway.Config) {
		c.Memory = gateway.MemoryLimits{ResponseMax: 2 * share, Responses: share, Events: share, Uploads: share}
		c.Watches, c.RequestTimeout, c.MaxInFlight = hub, requestTimeout, 400
		store := c.Cluster.(*cluster).store
		c.KV = router.New(store, store, router.Options{RequestTimeout: time.Hour, PageBytes: share / 64})
	})}}
	c.kv = pb.NewKVClient(c.conn)
	for i := range 64 {
		c.put(t, fmt.Sprintf("/a/slow/%02d", i), string(bulkValue))
	}
	for i := range 8 {
		c.put(t, fmt.Sprintf("/a/other/%d", i), strings.Repeat("v", 100e3))
	}
	cert, roots := certificate(t, "")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go c.server.Serve(l, gateway.Port{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
	c.secureAddr, c.tls = l.Addr().String(), &tls.Config{RootCAs: roots}
	return c
}

// A slowCall sends its body, and then neither sends nor reads any more.
type slowCall struct {
	pool, path string
	body       []byte
	unfinished bool // the request goes on
	secure     bool // served by net/http
}

func grpcFrame(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(data))), data...)
}

// connect makes calls on a new connection.
func (c *crowd) connect(call slowCall, streams int) {
	transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1, HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}}
	url := "http://" + c.addr
	if call.secure {
		url, transport.TLSClientConfig = "https://"+c.secureAddr, c.tls.Clone()
	}
	transport.Protocols.SetUnencryptedHTTP2(!call.secure)
	transport.Protocols.SetHTTP2(call.secure)
	transport.Protocols.SetHTTP1(call.secure)
	c.t.Cleanup(transport.CloseIdleConnections)
	for range streams {
		var body io.Reader = bytes.NewReader(call.body)
		if call.unfinished {
			rest, w := io.Pipe()
			c.t.Cleanup(func() { w.Close() })
			body = io.MultiReader(body, rest)
		}
		req, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, url+call.path, body)
		if err != nil {
			c.t.Fatal(err)
		}
		if !strings.HasPrefix(call.path, "/v3/") {
			req.Header.Set("Content-Type", "application/grpc")
		}
		go func() {
			if resp, err := transport.RoundTrip(req); err == nil { // a slow client may be refused
				<-req.Context().Done()
				resp.Body.Close()
			}
		}()
	}
}

// settle waits until a pool has waiters and all pools have stopped changing.
func (c *crowd) settle(pool string) {
	last, same := "", 0
	c.until("the slow clients to use up their memory", func() bool {
		time.Sleep(20 * time.Millisecond)
		page := httptest.NewRecorder()
		c.server.MetricsHandler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		state := ""
		for line := range strings.Lines(page.Body.String()) {
			if strings.Contains(line, `{pool="`) {
				state += line
			}
		}
		if same++; state != last {
			last, same = state, 0
		}
		return same >= 5 && !strings.Contains(state, `waiting{pool="`+pool+`"} 0`)
	})
}

// fillQueues takes the hub's queues over their limit, so that a new watch reads in small steps. A crowd's own queues
// may end up just below it. A new watch then claims as much memory as the crowd's did, and has to wait for an eviction.
func (c *crowd) fillQueues() {
	stream := c.hub.NewStream()
	c.t.Cleanup(stream.Close)
	for range 2 { // one watcher's copy of the revision of 8 MiB stays queued
		if err := stream.Watch(c.t.Context(), watchsvc.Request{Span: mvcc.Span{Start: []byte("b"), End: []byte("c")}, Start: 4}); err != nil {
			c.t.Fatal(err)
		}
	}
	c.until("the history to be read", func() bool {
		resp, _, err := stream.Next(c.t.Context())
		if err != nil {
			c.t.Fatal(err)
		}
		return len(resp.Events) > 0
	})
}

// bystand needs each of the pools.
func (c *crowd) bystand() {
	t := c.t
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	if resp, err := c.kv.Range(ctx, &pb.RangeRequest{Key: []byte("/a/other/0")}); len(resp.GetKvs()) != 1 {
		t.Fatalf("get: %v, %+v", err, c.server.ResponseMemory())
	}
	if resp, err := c.kv.Range(ctx, &pb.RangeRequest{Key: []byte("/a/other/"), RangeEnd: []byte("/a/other0")}); len(resp.GetKvs()) != 8 {
		t.Fatalf("list: %v, %+v", err, c.server.ResponseMemory())
	}
	puts := make(chan error, 3)
	for range cap(puts) {
		go func() { puts <- write(ctx, c.kv, 0, largeValue[:200e3]) }()
	}
	for range cap(puts) {
		if err := <-puts; err != nil {
			t.Fatalf("put: %v", err)
		}
	}
	stream, err := pb.NewWatchClient(c.conn).Watch(ctx)
	if err == nil {
		err = stream.Send(watchFrom(124))
	}
	for events := 0; err == nil && events < 10; {
		var resp *pb.WatchResponse
		resp, err = stream.Recv()
		events += len(resp.GetEvents())
	}
	if err != nil {
		t.Fatalf("watch: %v", err)
	}
}

func watchFrom(rev int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w"), StartRevision: rev}}}
}

func TestSlowClientsLeaveRoomForOthers(t *testing.T) {
	list := grpcFrame(&pb.RangeRequest{Key: []byte("/a/slow/"), RangeEnd: []byte("/a/slow0")})
	put := grpcFrame(&pb.PutRequest{Key: []byte("k"), Value: largeValue})[:40<<10]
	for name, call := range map[string]slowCall{
		"list":            {pool: "responses", path: pb.KV_Range_FullMethodName, body: list},
		"list over HTTP":  {pool: "responses", path: pb.KV_Range_FullMethodName, body: list, secure: true},
		"list as JSON":    {pool: "responses", path: "/v3/kv/range", body: []byte(`{"key":"L2Evc2xvdy8=","range_end":"L2Evc2xvdzA=","limit":16}`), secure: true},
		"streamed list":   {pool: "streams", path: pb.KV_RangeStream_FullMethodName, body: list},
		"watch":           {pool: "events", path: pb.Watch_Watch_FullMethodName, body: grpcFrame(watchFrom(2)), unfinished: true},
		"watch over HTTP": {pool: "events", path: pb.Watch_Watch_FullMethodName, body: grpcFrame(watchFrom(2)), unfinished: true, secure: true},
		"watch as JSON":   {pool: "events", path: "/v3/watch", body: []byte(`{"create_request":{"key":"dw==","start_revision":2}}`), unfinished: true, secure: true},
		"put":             {pool: "uploads", path: pb.KV_Put_FullMethodName, body: put, unfinished: true},
		"put over HTTP":   {pool: "uploads", path: pb.KV_Put_FullMethodName, body: put, unfinished: true, secure: true},
	} {
		many := 24
		if call.pool == "streams" {
			// A stream cannot start over, so only an eviction frees its memory. Those of 24 connections can fill a pool
			// this small, if several processors build them at once.
			many = 20
		}
		for _, conns := range []int{1, many} {
			t.Run(fmt.Sprintf("%s, %d connections", name, conns), func(t *testing.T) {
				t.Parallel()
				c := startCrowd(t)
				for range conns {
					c.connect(call, 240/conns)
				}
				c.settle(call.pool)
				if call.pool == "events" && conns > 1 {
					c.fillQueues()
				}
				c.bystand()
				if s := c.server.ResponseMemory(); s.Used > s.Capacity {
					t.Errorf("%+v", s)
				}
			})
		}
	}
}

// readSlowly starts a list, and receives it at about 100 kB a second until hurry is closed.
func (f *tightFixture) readSlowly(keys int64, hurry <-chan struct{}) (result <-chan error) {
	client := h2cClient(f.t)
	client.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
	resp, err := client.Post("http://"+f.addr+pb.KV_Range_FullMethodName, "application/grpc", bytes.NewReader(grpcFrame(firstKeys(keys))))
	if err != nil || resp.Header.Get("Grpc-Status") != "" {
		f.t.Fatalf("%v, %v", resp, err)
	}
	ended := make(chan error, 1)
	go func() {
		defer resp.Body.Close()
		for err == nil {
			select {
			case <-hurry:
			case <-time.After(100 * time.Millisecond):
			}
			_, err = io.CopyN(io.Discard, resp.Body, 10e3)
		}
		ended <- err
	}()
	return ended
}

// The list does not fit beside both slow clients, so it starts over once one has been disconnected.
func TestLateClientMakesRoom(t *testing.T) {
	t.Parallel()
	for _, call := range []string{"Range", "Txn"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			f, hurry := startTight(t, func(c *gateway.Config) {
				store := c.Cluster.(*cluster).store
				c.RequestTimeout, c.KV = 7*time.Second, router.New(store, store, router.Options{PageBytes: 64 << 10})
			}), make(chan struct{})
			list := func() (resp proto.Message, err error) {
				if call == "Range" {
					return f.kv.Range(t.Context(), firstKeys(52))
				}
				return f.kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: firstKeys(52)}}}})
			}
			want, err := list()
			if err != nil || proto.Size(want) < 52<<16 {
				t.Fatalf("%d bytes: %v", proto.Size(want), err)
			}
			f.awaitFree()
			first, second := f.readSlowly(30, hurry), f.readSlowly(30, hurry)
			if got, err := list(); err != nil || !proto.Equal(got, want) {
				t.Errorf("%d of %d bytes: %v, %+v", proto.Size(got), proto.Size(want), err, f.server.ResponseMemory())
			}
			close(hurry)
			if first, second := <-first, <-second; (first == io.EOF) == (second == io.EOF) {
				t.Errorf("exactly one slow list should finish: %v, %v", first, second)
			}
			f.awaitFree()
		})
	}
}

func TestStalledStreamsLeavePlacesForOthers(t *testing.T) {
	t.Parallel()
	c := &crowd{tightFixture: startTight(t, func(c *gateway.Config) {
		store := c.Cluster.(*cluster).store
		c.MaxInFlight, c.KV = 400, router.New(store, store, router.Options{RequestTimeout: time.Hour, ChunkBytes: 8 << 10, PageBytes: 8 << 10})
		c.RequestTimeout = time.Hour
	})}
	for i := range 100 {
		c.put(t, fmt.Sprintf("/a/small/%02d", i), strings.Repeat("v", 2000))
	}
	for range 60 {
		c.connect(slowCall{path: pb.KV_RangeStream_FullMethodName, body: grpcFrame(&pb.RangeRequest{Key: []byte("/a/small/"), RangeEnd: []byte("/a/small0")})}, 10)
	}
	c.settle("streams")
	if _, err := c.kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("/a/small/00")}); err != nil {
		t.Error(err)
	}
}

// A stream's first message takes a mebibyte. One that reads ahead holds nearly as much again.
func TestManyUnreadStreamsDoNotReadAhead(t *testing.T) {
	t.Parallel()
	procs := runtime.GOMAXPROCS(0)
	c := &crowd{tightFixture: startTight(t, func(c *gateway.Config) {
		c.Memory, c.RequestTimeout = gateway.MemoryLimits{}, time.Hour
	})}
	list := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	kv, streams := pb.NewKVClient(c.dialStalling()), make([]pb.KV_RangeStreamClient, procs+8)
	for i := range streams {
		var err error
		if streams[i], err = kv.RangeStream(t.Context(), list); err == nil {
			_, err = streams[i].Header()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	last := c.server.ResponseMemory().Used
	c.until("the streams to stall with one message each", func() bool {
		time.Sleep(100 * time.Millisecond)
		before := last
		last = c.server.ResponseMemory().Used
		return last == before && last <= int64(len(streams)+procs)<<20
	})
	for _, stream := range streams {
		keys := 0
		for {
			resp, err := stream.Recv()
			if err == io.EOF {
				break
			} else if err != nil {
				t.Fatal(err)
			}
			keys += len(resp.RangeResponse.Kvs)
		}
		if keys != 100 {
			t.Errorf("got %d keys", keys)
		}
	}
	c.awaitFree()
}

// stallSnapshot begins a download, and returns a function that receives the rest.
func (f *tightFixture) stallSnapshot() (finish func() error) {
	stream, err := pb.NewMaintenanceClient(f.dialStalling()).Snapshot(f.t.Context(), &pb.SnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return func() error {
		for err == nil {
			_, err = stream.Recv()
		}
		return err
	}
}

// noSpareSpace is enough for a snapshot, but not for the files of further downloads.
func noSpareSpace() (uint64, error) { return 300 << 20, nil }

func TestStalledSnapshotGivesUpItsPlace(t *testing.T) {
	for _, c := range []struct {
		space   func() (uint64, error)
		stalled int
		closes  bool
	}{{nil, 3, false}, {nil, 4, true}, {noSpareSpace, 2, true}} {
		t.Run(fmt.Sprint(c.stalled), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			f := startTight(t, func(cfg *gateway.Config) {
				cfg.SnapshotDir, cfg.SnapshotSpace, cfg.RequestTimeout = func() string { return dir }, c.space, 2*time.Second
			})
			var downloads []func() error
			for range c.stalled {
				downloads = append(downloads, f.stallSnapshot())
			}
			if _, err := f.save(t); err != nil {
				t.Fatal(err)
			}
			closed := 0
			for _, finish := range downloads {
				if finish() != io.EOF {
					closed++
				}
			}
			if (closed > 0) != c.closes {
				t.Errorf("%d downloads were closed", closed)
			}
		})
	}
}

func TestSlowerSnapshotGivesUpItsPlace(t *testing.T) {
	dir := t.TempDir()
	c := startTight(t, func(c *gateway.Config) {
		c.SnapshotDir, c.SnapshotSpace, c.RequestTimeout = func() string { return dir }, noSpareSpace, 2*time.Second
	})
	ended := make(chan error, 2)
	for range cap(ended) {
		stream, err := pb.NewMaintenanceClient(c.dialStalling()).Snapshot(t.Context(), &pb.SnapshotRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for ; err == nil; time.Sleep(100 * time.Millisecond) {
				_, err = stream.Recv()
			}
			ended <- err
		}()
	}
	if _, err := c.save(t); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == io.EOF {
		t.Error("the third snapshot had to wait for a slow one")
	}
}

// An application may leave some watches unread, and still need its connection for leases and for other watches.
func TestUnreadWatchesKeepTheirConnection(t *testing.T) {
	c := startEvictingCrowd(t, time.Second)
	watches := pb.NewWatchClient(c.dialStalling())
	open := func() pb.Watch_WatchClient {
		stream, err := watches.Watch(t.Context())
		if err == nil {
			err = stream.Send(watchFrom(124))
		}
		if err != nil {
			t.Fatal(err)
		}
		return stream
	}
	metric := func(name string) string {
		page := httptest.NewRecorder()
		c.server.MetricsHandler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		_, rest, _ := strings.Cut(page.Body.String(), "\n"+name+" ")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	var streams []pb.Watch_WatchClient
	c.until("the connection to use up its share", func() bool {
		used := metric(`braid_memory_pool_used_bytes{pool="events"}`)
		streams = append(streams, open())
		waits := false
		c.until("the watch to get memory or to wait for it", func() bool {
			waits = metric(`braid_memory_pool_waiting{pool="events"}`) != "0"
			return waits || metric(`braid_memory_pool_used_bytes{pool="events"}`) != used
		})
		return waits
	})
	// The newest gets its events only once the others have counted as stalled.
	for _, stream := range slices.Backward(streams) {
		for events := 0; events < 10; {
			resp, err := stream.Recv()
			if err != nil {
				t.Fatalf("with %d watches: %v", len(streams), err)
			}
			events += len(resp.Events)
		}
	}
}
