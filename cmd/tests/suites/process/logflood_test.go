package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	floodSize = 1000
	// The limits of docs/operations/logging.md
	logBurst, logInterval, logLineBytesMax = 5, 10 * time.Second, 10 << 10
	// eventsMax allows for the tests' own changes of users and roles.
	eventsMax = 10
)

// visited is a node, and the ways in which a remote party reaches it.
type visited struct {
	*proc.Node
	t       *testing.T
	c       *tc.Cluster
	metrics string
	tls     *tls.Config // nil without TLS
	http    *http.Client
	began   time.Time
	logged  int // bytes of the log before the first visit
}

// withAndWithoutTLS runs a test on a node of each kind. The nodes log the requests that take longer than slow.
func withAndWithoutTLS(t *testing.T, slow time.Duration, test func(*testing.T, *visited)) {
	if !isBraid(t) {
		t.Skip("etcd logs every failure")
	}
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			metrics := tc.FreeAddr(t)
			c := tc.New(t, bounds, tc.Braid(t), 1, "--listen-metrics-urls="+scheme+"://"+metrics, "--warning-unary-request-duration="+slow.String())
			if scheme == "https" {
				c.RequireTLS("")
			}
			v := &visited{Node: c.StartAll().Nodes[0], t: t, c: c, metrics: metrics, tls: tc.Value(c.Credentials().TLS())(t), began: time.Now()}
			if v.tls != nil {
				v.tls.ServerName, v.tls.CurvePreferences = "127.0.0.1", []tls.CurveID{tls.X25519} // the cheapest handshake
			}
			v.http = &http.Client{Transport: &http.Transport{TLSClientConfig: v.tls, MaxIdleConnsPerHost: floodSize}}
			v.logged = len(tc.Value(os.ReadFile(v.LogPath()))(t))
			test(t, v)
		})
	}
}

// flood makes floodSize visits.
func (v *visited) flood(what string, visit func(ctx context.Context, i int) error) {
	v.t.Helper()
	visits, ctx := errgroup.WithContext(bounds.Context(v.t))
	visits.SetLimit(8)
	for i := range floodSize {
		visits.Go(func() error { return visit(ctx, i) })
	}
	if err := visits.Wait(); err != nil {
		v.t.Fatalf("%s: %v", what, err)
	}
}

// floodPorts connects to each port in turn, and ends the connection after use, half of the time with a reset. The
// other half waits for the node to hang up. The kernel completes connections on its own, so without that wait hundreds
// could queue up, and the node would rightly refuse those beyond its limit.
func (v *visited) floodPorts(what string, use func(net.Conn) error) {
	v.t.Helper()
	ports := []string{v.Client, v.Peer, v.metrics}
	v.flood(what, func(_ context.Context, i int) error {
		conn, err := net.Dial("tcp", ports[i%len(ports)])
		if err != nil {
			return err
		}
		defer conn.Close()
		err = errors.Join(conn.SetDeadline(time.Now().Add(waitMax)), use(conn))
		if i%2 == 0 {
			return errors.Join(err, conn.(*net.TCPConn).SetLinger(0))
		}
		_ = conn.(*net.TCPConn).CloseWrite() // the node may be quicker to hang up
		return errors.Join(err, awaitHangUp(conn))
	})
}

// floodPages gets each page in turn, from the client port and from the metrics port.
func (v *visited) floodPages(want int, pages ...string) {
	v.t.Helper()
	urls := []string{v.ClientURL(), strings.Replace(v.ClientURL(), v.Client, v.metrics, 1)}
	v.flood(fmt.Sprint(pages), func(_ context.Context, i int) error {
		resp, err := v.http.Get(urls[i%len(urls)] + pages[i/len(urls)%len(pages)])
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if resp.StatusCode != want {
			return fmt.Errorf("%s: %s: %s", resp.Request.URL, resp.Status, body)
		}
		return err
	})
}

// floodCalls makes calls that must fail with a code.
func (v *visited) floodCalls(what string, want codes.Code, call func(ctx context.Context, i int) error) {
	v.t.Helper()
	v.flood(what, func(ctx context.Context, i int) error {
		if err := call(ctx, i); status.Code(err) != want {
			return fmt.Errorf("got %v, want %v", err, want)
		}
		return nil
	})
}

// tally is what a log says under one message.
type tally struct {
	level          string
	lines, omitted int
}

// stop ends the node and returns what it has logged since its start, by message.
func (v *visited) stop() map[string]tally {
	v.http.CloseIdleConnections()
	v.c.StopNodes(v.Node)
	tallies := map[string]tally{}
	for line := range bytes.Lines(tc.Value(os.ReadFile(v.LogPath()))(v.t)[v.logged:]) {
		var entry struct {
			Level, Msg string
			Of         string `json:"omitted-message"`
			Omitted    int    `json:"similar-lines-omitted"`
		}
		if json.Unmarshal(line, &entry) != nil {
			entry.Msg = "(not JSON)"
		}
		if len(line) > logLineBytesMax {
			entry.Level, entry.Msg = "", "(too long) "+entry.Msg
		}
		lines := 1
		if entry.Of != "" {
			entry.Msg, lines = entry.Of, 0
		}
		sum := tallies[entry.Msg]
		tallies[entry.Msg] = tally{entry.Level, sum.lines + lines, sum.omitted + entry.Omitted}
	}
	allowed := logBurst + int(time.Since(v.began)/logInterval)
	for message, sum := range tallies {
		if sum.level == "" || sum.level != "info" && sum.lines > allowed || sum.lines > allowed+eventsMax {
			v.t.Errorf("%d lines of %q", sum.lines, message)
		}
	}
	return tallies
}

func TestHealthChecksLogNoWarning(t *testing.T) {
	withAndWithoutTLS(t, waitMax, func(t *testing.T, v *visited) {
		v.floodPorts("connecting", func(net.Conn) error { return nil })
		if v.tls != nil {
			v.floodPorts("handshakes", func(conn net.Conn) error { return tls.Client(conn, v.tls).Handshake() })
		}
		v.floodPages(http.StatusOK, "/health", "/health?serializable=true&exclude=NOSPACE", "/readyz", "/livez", "/readyz?exclude=unknown")
		health := grpc_health_v1.NewHealthClient(v.c.Credentials().Conn(t, v.Client))
		v.floodCalls("gRPC health", codes.OK, func(ctx context.Context, _ int) error {
			return tc.ErrOf(health.Check(ctx, &grpc_health_v1.HealthCheckRequest{}))
		})
		for message, sum := range v.stop() {
			if sum.level != "info" {
				t.Errorf("%d warnings of %q", sum.lines+sum.omitted, message)
			}
		}
	})
}

func TestRemotePartiesCannotFillTheLog(t *testing.T) {
	withAndWithoutTLS(t, time.Nanosecond, func(t *testing.T, v *visited) {
		floodWithBadConnections(v)
		floodWithStrangePeers(v)
		floodWithRefusedRequests(v)
		tallies := v.stop()
		want := map[string]int{
			"/health error": floodSize, "health check failed": floodSize, "membership request failed": floodSize,
			"request stats": floodSize, "invalid auth token": floodSize, "invalid authentication was requested": floodSize,
		}
		if v.tls != nil {
			for _, message := range []string{"rejected connection on client endpoint", "rejected connection on peer endpoint", "HTTP server error"} {
				want[message] = floodSize / 3
			}
		}
		for message, least := range want {
			if sum := tallies[message]; sum.lines == 0 || sum.lines+sum.omitted < least {
				t.Errorf("%q has %d lines and counts %d more, want %d in all", message, sum.lines, sum.omitted, least)
			}
		}
	})
}

// send writes to a connection and waits until the node closes it.
func send(conn net.Conn, text string) error {
	_, _ = io.WriteString(conn, text) // the node may be quicker to hang up
	return awaitHangUp(conn)
}

func awaitHangUp(conn net.Conn) error {
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return nil
}

func floodWithBadConnections(v *visited) {
	const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	v.floodPorts("another protocol", func(conn net.Conn) error { return send(conn, "SSH-2.0-OpenSSH_9.2 and some more\r\n\r\n") })
	v.floodPorts("malformed HTTP/2", func(conn net.Conn) error { return send(conn, preface+"\x00\x00\x01\x04\x00\x00\x00\x00\x00x") })
	v.floodPorts("half a request", func(conn net.Conn) error { return tc.ErrOf(io.WriteString(conn, preface[:8])) })
	if v.tls == nil {
		return
	}
	distrustful, anonymous := v.tls.Clone(), v.tls.Clone()
	distrustful.ServerName = "another.test"
	anonymous.GetClientCertificate, anonymous.Certificates = nil, nil
	for what, config := range map[string]*tls.Config{"a wrong server name": distrustful, "no certificate": anonymous} {
		v.floodPorts(what, func(conn net.Conn) error { return send(tls.Client(conn, config), preface) })
	}
}

// rawCodec sends bytes as they are, under the name of another codec.
type rawCodec string

func (c rawCodec) Name() string                { return string(c) }
func (rawCodec) Marshal(m any) ([]byte, error) { return m.([]byte), nil }
func (rawCodec) Unmarshal([]byte, any) error   { return nil }

func floodWithStrangePeers(v *visited) {
	self := tc.Value(v.c.MemberStatus(bounds.Context(v.t), v.Node))(v.t).Header
	conn := v.c.Credentials().Conn(v.t, v.Peer)
	call := func(ctx context.Context, method string, request []byte) error {
		return conn.Invoke(ctx, "/braid.peer.v1.Peer/"+method, request, new([]byte), grpc.ForceCodec(rawCodec("braidraw")))
	}
	v.floodCalls("peers of this and other clusters", codes.FailedPrecondition, func(ctx context.Context, i int) error {
		hello := []byte{1} // the protocol's version
		for _, number := range []uint64{self.ClusterId + uint64(i%2), uint64(i + 1), self.MemberId, 1} {
			hello = binary.BigEndian.AppendUint64(hello, number)
		}
		return call(ctx, "Frames", append(hello, 0))
	})
	v.floodCalls("introductions of such peers", codes.OK, func(ctx context.Context, i int) error {
		// In protobuf: a status with the IDs of a cluster and a store, and the recipient's ID
		request := binary.LittleEndian.AppendUint64([]byte{0x0a, 18, 0x09}, self.ClusterId+uint64(i%2))
		request = binary.LittleEndian.AppendUint64(append(request, 0x11), uint64(i+1))
		return call(ctx, "Introduce", binary.LittleEndian.AppendUint64(append(request, 0x11), self.MemberId))
	})
	v.floodCalls("malformed introductions", codes.Unavailable, func(ctx context.Context, _ int) error { return call(ctx, "Introduce", []byte{0xff}) })
}

func floodWithRefusedRequests(v *visited) {
	conn := v.c.Credentials().Conn(v.t, v.Client)
	kv, auth := pb.NewKVClient(conn), pb.NewAuthClient(conn)
	get := func(ctx context.Context, _ int) error {
		return tc.ErrOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("key")}))
	}
	v.floodPages(http.StatusNotFound, "/nothing")
	v.floodCalls("unknown methods", codes.Unimplemented, func(ctx context.Context, i int) error {
		return conn.Invoke(ctx, fmt.Sprint("/etcdserverpb.KV/Method", i), &pb.PutRequest{}, &pb.PutResponse{})
	})
	v.floodCalls("malformed messages", codes.Internal, func(ctx context.Context, _ int) error {
		return conn.Invoke(ctx, pb.KV_Put_FullMethodName, []byte{0xff}, new([]byte), grpc.ForceCodec(rawCodec("proto")))
	})
	v.floodCalls("puts without a key", codes.InvalidArgument, func(ctx context.Context, _ int) error { return tc.ErrOf(kv.Put(ctx, &pb.PutRequest{})) })
	v.floodCalls("removals of unknown members", codes.NotFound, func(ctx context.Context, i int) error {
		return tc.ErrOf(pb.NewClusterClient(conn).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: uint64(i + 1)}))
	})

	alarm := func(action pb.AlarmRequest_AlarmAction) {
		request := &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: memberID(v.c, v.Node)}
		tc.Value(pb.NewMaintenanceClient(conn).Alarm(bounds.Context(v.t), request))(v.t)
	}
	alarm(pb.AlarmRequest_ACTIVATE)
	v.floodPages(http.StatusServiceUnavailable, "/health")
	v.floodPages(http.StatusServiceUnavailable, "/readyz")
	alarm(pb.AlarmRequest_DEACTIVATE)

	v.c.AddUser("app", "pw", tc.Span{Start: "app/", End: "app0"})
	v.c.EnableAuth("pw")
	anonymous := codes.InvalidArgument
	if v.tls != nil {
		anonymous = codes.PermissionDenied // as the certificate's user
	}
	v.floodCalls("anonymous requests", anonymous, get)
	token := tc.Value(auth.Authenticate(bounds.Context(v.t), &pb.AuthenticateRequest{Name: "app", Password: "pw"}))(v.t).Token
	v.floodCalls("denied requests", codes.PermissionDenied, func(ctx context.Context, i int) error {
		return get(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token), i)
	})
	v.floodCalls("invalid tokens", codes.Unauthenticated, func(ctx context.Context, i int) error {
		return get(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, fmt.Sprint("token", i)), i)
	})
	v.floodCalls("failed logins", codes.InvalidArgument, func(ctx context.Context, i int) error {
		name := fmt.Sprint("user", i)
		switch i % 100 {
		case 0:
			name = strings.Repeat("x", 100<<10)
		case 1:
			name = "root" // few, because each costs a hash
		}
		return tc.ErrOf(auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: fmt.Sprint(i)}))
	})
}
