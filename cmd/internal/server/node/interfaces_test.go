package node

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"braid/gateway"
)

// oversized is a call that exceeds a limit with its last message.
type oversized struct {
	method, path string // path is empty if only gRPC has the method
	messages     []proto.Message
	want         string
}

func oversizedCalls() map[string]oversized {
	const tooLarge, overMax = "request is too large", "received message larger than max"
	of := func(m ...proto.Message) []proto.Message { return m }
	watch := func(key []byte) proto.Message {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}
	}
	key := []byte("k")
	get := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
	calls := map[string]oversized{
		"write":    {pb.KV_Put_FullMethodName, "/v3/kv/put", of(&pb.PutRequest{Key: key, Value: make([]byte, 1600<<10)}), tooLarge},
		"deletion": {pb.KV_DeleteRange_FullMethodName, "/v3/kv/deleterange", of(&pb.DeleteRangeRequest{Key: make([]byte, 1600<<10)}), tooLarge},
		"operations": {pb.KV_Txn_FullMethodName, "/v3/kv/txn", of(&pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{get}, 129)}),
			"too many operations"},
		"user": {pb.Auth_UserAdd_FullMethodName, "/v3/auth/user/add", of(&pb.AuthUserAddRequest{Name: strings.Repeat("u", 33<<10), Password: "p"}),
			"may have at most 32768"},
		"role": {pb.Auth_RoleAdd_FullMethodName, "/v3/auth/role/add", of(&pb.AuthRoleAddRequest{Name: strings.Repeat("r", 33<<10)}),
			"may have at most 32768"},
		"response": {pb.KV_Range_FullMethodName, "/v3/kv/range", of(&pb.RangeRequest{Key: []byte("large/"), RangeEnd: []byte("large0")}),
			"exceeds the memory budget"},
	}
	// The JSON of the first size is within its limit, and that of the second is more than sockets buffer.
	for _, size := range []int{2200 << 10, 12 << 20} {
		large := make([]byte, size)
		for name, call := range map[string]oversized{
			"put":          {pb.KV_Put_FullMethodName, "/v3/kv/put", of(&pb.PutRequest{Key: key, Value: large}), overMax},
			"range stream": {pb.KV_RangeStream_FullMethodName, "", of(&pb.RangeRequest{Key: large}), overMax},
			"first watch":  {pb.Watch_Watch_FullMethodName, "/v3/watch", of(watch(large)), overMax},
			"second watch": {pb.Watch_Watch_FullMethodName, "/v3/watch", of(watch(key), watch(large)), overMax},
			"lock":         {lockpb.Lock_Lock_FullMethodName, "/v3/lock/lock", of(&lockpb.LockRequest{Name: large}), overMax},
			"observe":      {electionpb.Election_Observe_FullMethodName, "/v3/election/observe", of(&electionpb.LeaderRequest{Name: large}), overMax},
		} {
			calls[fmt.Sprintf("%s of %d bytes", name, size)] = call
		}
	}
	return calls
}

// responsesByGRPC returns the error that ends a call.
func (n *testNode) responsesByGRPC(t *testing.T, call oversized) string {
	stream, err := n.conn.NewStream(within(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, call.method)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range call.messages {
		_ = stream.SendMsg(m) // RecvMsg returns the reason of a failure
	}
	err = stream.CloseSend()
	for err == nil {
		err = stream.RecvMsg(&emptypb.Empty{})
	}
	return err.Error()
}

// responsesByPOST returns the body, which must end.
func (n *testNode) responsesByPOST(t *testing.T, path string, messages [][]byte) string {
	req, err := http.NewRequestWithContext(within(t), http.MethodPost, n.cfg.ListenClientURLs[0].String()+path, bytes.NewReader(bytes.Join(messages, []byte("\n"))))
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("after %q: %v", body, err)
	}
	return string(body)
}

// responsesByWebSocket sends everything before it reads, as simple clients do. The server must close the connection.
func (n *testNode) responsesByWebSocket(t *testing.T, path string, messages [][]byte) (all string) {
	conn, _, err := new(websocket.Dialer).DialContext(within(t), "ws://"+n.cfg.ListenClientURLs[0].Host+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	err = conn.NetConn().SetDeadline(time.Now().Add(patience))
	for i := 0; i < len(messages) && err == nil; i++ {
		err = conn.WriteMessage(websocket.TextMessage, messages[i])
	}
	for err == nil {
		var message []byte
		_, message, err = conn.ReadMessage()
		all += string(message)
	}
	if !websocket.IsCloseError(err, websocket.CloseNormalClosure) {
		t.Fatalf("after %q: %v", all, err)
	}
	return all
}

func TestSizeLimitsThroughEveryInterface(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.tune.adjustGateway = func(cfg *gateway.Config) { cfg.Memory.ResponseMax = 4 << 20 }
	n := c.nodes[0]
	c.start(n)
	for i := range 5 {
		n.put(fmt.Sprint("large/", i), strings.Repeat("v", 1<<20))
	}
	check := func(name, want string, respond func(*testing.T) string) {
		t.Run(name, func(t *testing.T) {
			if got := respond(t); !strings.Contains(got, want) {
				t.Errorf("got %.300q, want %q", got, want)
			}
		})
	}
	checkJSON := func(name, path, want string, messages ...[]byte) {
		check(name+" as JSON", want, func(t *testing.T) string { return n.responsesByPOST(t, path, messages) })
		check(name+" by WebSocket", want, func(t *testing.T) string { return n.responsesByWebSocket(t, path, messages) })
	}
	for name, call := range oversizedCalls() {
		check(name+" by gRPC", call.want, func(t *testing.T) string { return n.responsesByGRPC(t, call) })
		var messages [][]byte
		for _, m := range call.messages {
			text, err := protojson.Marshal(m)
			c.noError(err)
			messages = append(messages, text)
		}
		if call.path != "" {
			checkJSON(name, call.path, call.want, messages...)
		}
	}
	checkJSON("keep-alive", "/v3/lease/keepalive", "larger than max", fmt.Appendf(nil, `{"ID": 1, "unknown": %q}`, strings.Repeat("x", 12<<20)))
	checkJSON("malformed watch", "/v3/watch", "invalid character", []byte("create_request"))
	if n.get("k") != "" {
		t.Error("a refused request has written")
	}
}
