package gateway_test

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"braid/gateway"
)

const testUploadBytes = 8 << 20

var largeValue = make([]byte, 1e6)

func smallUploads(c *gateway.Config) { c.Memory.Uploads = testUploadBytes }

func (f *tightFixture) uploads(metric string) int {
	return f.metric("braid_memory_pool_" + metric + `{pool="uploads"}`)
}

// queued returns the number of writes that have arrived and wait for admission.
func (f *tightFixture) queued() int { return f.metric("braid_admission_waiting") }

func (f *tightFixture) metric(name string) int {
	page := httptest.NewRecorder()
	f.server.MetricsHandler().ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	_, rest, _ := strings.Cut(page.Body.String(), "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		f.t.Fatal(err)
	}
	return int(value)
}

// sender counts the bytes that a client sends. While slow is true, it sends about 10 kB a second.
type sender struct {
	net.Conn
	sent *atomic.Int64
	slow func(sent int64) bool
}

func (s sender) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		n := len(p) - written
		if s.slow != nil && s.slow(s.sent.Load()) {
			n = min(n, 100)
			time.Sleep(10 * time.Millisecond)
		}
		n, err = s.Conn.Write(p[written : written+min(n, 4<<10)])
		written += n
		s.sent.Add(int64(n))
	}
	return written, err
}

func (f *tightFixture) dialSender(sent *atomic.Int64, slow func(int64) bool) *grpc.ClientConn {
	conn, err := grpc.NewClient(f.addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			return sender{c, sent, slow}, err
		}))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { conn.Close() })
	return conn
}

func TestArrivingRequestsAreBounded(t *testing.T) {
	for _, conns := range []int{1, 20} {
		t.Run(fmt.Sprint(conns, " connections"), func(t *testing.T) {
			const writes = 200
			f, disk := startBusy(t, smallUploads)
			var sent atomic.Int64
			results := make(chan error, writes)
			for range conns {
				kv := pb.NewKVClient(f.dialSender(&sent, nil))
				for i := range writes / conns {
					go func() { results <- write(t.Context(), kv, i, largeValue) }()
				}
			}
			f.until("each write to wait or return", func() bool { return int(disk.waiting.Load())+f.queued()+f.uploads("waiting")+len(results) == writes })
			// Every stream may send its first window unasked.
			if most := int64(testUploadBytes + writes*100<<10); sent.Load() > most {
				t.Fatalf("the server accepted %d bytes, want at most %d", sent.Load(), most)
			}
			if _, err := f.kv.Range(t.Context(), firstKeys(1)); err != nil {
				t.Errorf("a small request: %v", err)
			}
			refused := len(results)
			close(disk.open)
			for i := range writes {
				if err := <-results; err != nil && (i >= refused || err != rpctypes.ErrTooManyRequests) {
					t.Errorf("result %d after %d refusals: %v", i, refused, err)
				}
			}
			if refused == 0 || refused > writes*3/4 || f.uploads("refused_total") != refused {
				t.Errorf("%d writes were refused, and %d counted", refused, f.uploads("refused_total"))
			}
			f.until("memory to be freed", func() bool { return f.uploads("used_bytes") == 0 })
		})
	}
}

func TestStreamedRequestsWaitForMemory(t *testing.T) {
	f, disk := startBusy(t, func(c *gateway.Config) { smallUploads(c); c.Watches = bulkHub(t) })
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const writes = 8
	for i := range writes {
		wg.Go(func() {
			if err := write(ctx, f.kv, i, largeValue); err != nil {
				t.Error(err)
			}
		})
	}
	f.until("the writes to wait", func() bool { return int(disk.waiting.Load())+f.queued()+f.uploads("waiting") == writes })
	before := f.uploads("waiting")
	var created atomic.Int64
	wg.Go(func() {
		stream, err := pb.NewWatchClient(f.conn).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: largeValue}}})
		}
		var resp *pb.WatchResponse
		if err == nil {
			resp, err = stream.Recv()
		}
		if created.Add(1); !resp.GetCreated() {
			t.Errorf("gRPC watch: %v", err)
		}
	})
	wg.Go(func() {
		body := `{"create_request":{"key":"` + base64.StdEncoding.EncodeToString(largeValue) + `"}}{"create_request":{"key":"aw==","watch_id":7}}`
		var text []byte
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+f.addr+"/v3/watch", strings.NewReader(body))
		if err == nil {
			var resp *http.Response
			if resp, err = http.DefaultClient.Do(req); err == nil {
				defer resp.Body.Close()
				for buf := make([]byte, 4<<10); err == nil && !strings.Contains(string(text), `"watch_id":"7"`); {
					var n int
					n, err = resp.Body.Read(buf)
					text = append(text, buf[:n]...)
				}
			}
		}
		if created.Add(1); strings.Count(string(text), `"created":true`) != 2 {
			t.Errorf("JSON watch: %s, %v", text, err)
		}
	})
	f.until("the watches to wait or begin", func() bool { return f.uploads("waiting")-before+int(created.Load()) == 2 })
	if n := created.Load(); n > 0 {
		t.Errorf("%d large watch requests were read although memory was used up", n)
	}
	close(disk.open)
	wg.Wait()
	f.until("memory to be freed", func() bool { return f.uploads("used_bytes") == 0 })
}

// One slow connection leaves room for the others, however many requests it sends.
func TestSlowSenderKeepsToItsShare(t *testing.T) {
	f, disk := startBusy(t, func(c *gateway.Config) { smallUploads(c); c.RequestTimeout = time.Hour })
	close(disk.open)
	// A stream that declares a message and sends only its beginning.
	const streams = 20
	body := append([]byte{0, 0, 0x0f, 0, 0}, make([]byte, 40<<10)...)
	client := h2cClient(t)
	for range streams {
		rest, w := io.Pipe()
		t.Cleanup(func() { w.Close() })
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+f.addr+pb.KV_Put_FullMethodName, io.MultiReader(strings.NewReader(string(body)), rest))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/grpc")
		go func() {
			if resp, err := client.Do(req); err == nil { // it ends with the test
				resp.Body.Close()
			}
		}()
	}
	f.until("the slow requests to queue", func() bool { return f.uploads("waiting") == streams-1 })
	for i := range 10 {
		if err := write(t.Context(), f.kv, i, largeValue); err != nil {
			t.Fatal(err)
		}
	}
}

func h2cClient(t *testing.T) *http.Client {
	transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// Senders that keep trickling lose their connections once others need the memory.
func TestSlowSendersAreEvicted(t *testing.T) {
	trickle := func(sent int64) bool { return sent > 48<<10 }
	for name, send := range map[string]func(*tightFixture){
		"gRPC": func(f *tightFixture) {
			for range 5 {
				kv := pb.NewKVClient(f.dialSender(new(atomic.Int64), trickle))
				go func() { _ = write(f.t.Context(), kv, 0, largeValue) }() // fails when it is evicted
			}
			f.until("memory to be used up", func() bool { return f.uploads("used_bytes") >= testUploadBytes/2 })
		},
		"JSON": func(f *tightFixture) {
			c, err := net.Dial("tcp", f.addr)
			if err != nil {
				f.t.Fatal(err)
			}
			f.t.Cleanup(func() { c.Close() })
			go fmt.Fprintf(sender{c, new(atomic.Int64), trickle}, "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", 2<<20, strings.Repeat(" ", 2<<20))
			f.until("memory to be used up", func() bool { return f.uploads("used_bytes") >= testUploadBytes })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, disk := startBusy(t, func(c *gateway.Config) { smallUploads(c); c.RequestTimeout = time.Second })
			close(disk.open)
			send(f)
			f.until("a large put", func() bool { return write(t.Context(), f.kv, 0, largeValue) == nil })
		})
	}
}

func TestCompressedRequests(t *testing.T) {
	f, disk := startBusy(t, smallUploads)
	put := func(value []byte) error {
		_, err := f.kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value}, grpc.UseCompressor(gzip.Name))
		return err
	}
	if err := put(make([]byte, 3<<20)); status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "after decompression larger than max") {
		t.Errorf("oversized put: %v", err)
	}
	done := make(chan error)
	go func() { done <- put(largeValue) }()
	f.until("the put to arrive", func() bool { return disk.waiting.Load() == 1 })
	if used := f.uploads("used_bytes"); used < len(largeValue) {
		t.Errorf("%d bytes are charged for a value of %d", used, len(largeValue))
	}
	close(disk.open)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if resp, err := f.kv.Range(t.Context(), firstKeys(1)); err != nil || len(resp.Kvs[0].Value) != len(largeValue) {
		t.Errorf("the value was not stored: %v", err)
	}
}

// On net/http's HTTP/2, waiting streams hold a part of the window that admitted ones need.
func TestWaitingStreamsDoNotBlockTheirConnection(t *testing.T) {
	f, disk := startBusy(t, func(c *gateway.Config) { smallUploads(c); c.RequestTimeout = time.Hour })
	cert, roots := certificate(t, "")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go f.server.Serve(l, gateway.Port{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}})
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, MaxConnsPerHost: 1}
	defer transport.CloseIdleConnections()
	client := http.Client{Transport: transport, Timeout: 30 * time.Second}
	body := `{"key":"aw==","value":"` + base64.StdEncoding.EncodeToString(largeValue[:400e3]) + `"}`
	const writes = 40
	results := make(chan int, writes)
	for range writes {
		go func() {
			resp, err := client.Post("https://"+l.Addr().String()+"/v3/kv/put", "application/json", strings.NewReader(body))
			if err != nil {
				results <- 0
				return
			}
			resp.Body.Close()
			results <- resp.StatusCode
		}()
	}
	f.until("each write to wait or return", func() bool { return int(disk.waiting.Load())+f.queued()+f.uploads("waiting")+len(results) == writes })
	close(disk.open)
	statuses := map[int]int{}
	for range writes {
		statuses[<-results]++
	}
	if ok := statuses[http.StatusOK]; ok < writes/2 || ok+statuses[http.StatusTooManyRequests] != writes {
		t.Errorf("requests by status: %v", statuses)
	}
}
