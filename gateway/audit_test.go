package gateway_test

import (
	"context"
	"encoding/base64"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
)

func TestAuditLog(t *testing.T) {
	const secret = "hunter2"
	var out strings.Builder
	sink := zapcore.Lock(zapcore.AddSync(&out))
	audit := zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{MessageKey: "method"}), sink, zap.InfoLevel))
	f := start(t, func(c *gateway.Config) {
		c.Audit, c.StatusPage = audit, http.NotFoundHandler()
		c.Watches, c.Leases = bulkHub(t), sleepyLeases{}
	})
	kv, users, ctx := pb.NewKVClient(f.conn), pb.NewAuthClient(f.conn), t.Context()
	var want []string
	// logs expects a call to leave a line, or none.
	logs := func(_ any, err error) func(string) {
		return func(line string) {
			t.Helper()
			if (err != nil) != strings.Contains(line, `"error"`) {
				t.Fatalf("got %v, want %s", err, line)
			}
			if line != "" {
				want = append(want, line)
			}
		}
	}
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(secret)}}}
	}
	login := func(name string) (context.Context, string) {
		resp, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: secret})
		logs(resp, err)(`"method":"Auth/Authenticate","arguments":{"name":"` + name + `"},"revision":4`)
		return metadata.AppendToOutgoingContext(ctx, "token", resp.Token), resp.Token
	}

	logs(kv.Put(ctx, put("<é>\"\n\xff").GetRequestPut()))(`"method":"KV/Put","operations":[{"op":"put","key":"<é>\\\"\\n\\xff"}],"revision":2`)
	logs(kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")}))("")
	fails := []*pb.Compare{{Key: []byte("c"), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte(secret)}}}
	logs(kv.Txn(ctx, &pb.TxnRequest{Compare: fails, Success: []*pb.RequestOp{put("no")}}))("")
	branch := []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{put("a")}, Failure: []*pb.RequestOp{put("no")}}}}}
	listed := `{"op":"put","key":"a"}`
	for _, key := range strings.Fields("b c d e f g h i j") {
		branch, listed = append(branch, put(key)), listed+`,{"op":"put","key":"`+key+`"}`
	}
	logs(kv.Txn(ctx, &pb.TxnRequest{Compare: fails, Success: []*pb.RequestOp{put("no")}, Failure: branch}))(`"method":"KV/Txn","operations":[` + listed + `],"revision":3`)
	logs(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")}))(`"method":"KV/DeleteRange","operations":[{"op":"delete","key":"a","range_end":"c"}],"revision":4`)
	logs(kv.Compact(ctx, &pb.CompactionRequest{Revision: 9}))(`"method":"KV/Compact","arguments":{"revision":"9"},"error":"etcdserver: mvcc: required revision is a future revision"`)
	logs(pb.NewClusterClient(f.conn).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://u:" + secret + "@127.0.0.1:1"}}))(
		`"method":"Cluster/MemberAdd","arguments":{"peerURLs":"127.0.0.1:1"},"error":"the members are fixed"`)
	logs(pb.NewMaintenanceClient(f.conn).Alarm(ctx, &pb.AlarmRequest{}))("")
	logs(pb.NewMaintenanceClient(f.conn).Status(ctx, &pb.StatusRequest{}))("")

	for _, name := range []string{"root", "alice"} {
		logs(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: name, Password: secret}))(`"method":"Auth/UserAdd","arguments":{"name":"` + name + `"},"revision":4`)
	}
	logs(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"}))(`"method":"Auth/RoleAdd","arguments":{"name":"root"},"revision":4`)
	logs(users.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "root", Perm: &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("/a")}}))(
		`"method":"Auth/RoleGrantPermission","arguments":{"key":"/a","name":"root","permType":"WRITE"},"revision":4`)
	logs(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))(`"method":"Auth/UserGrantRole","arguments":{"role":"root","user":"root"},"revision":4`)
	logs(users.AuthEnable(ctx, &pb.AuthEnableRequest{}))(`"method":"Auth/AuthEnable","revision":4`)

	const denied = `"error":"etcdserver: permission denied","denied":true`
	root, token := login("root")
	alice, _ := login("alice")
	logs(users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: secret + "!"}))(
		`"method":"Auth/Authenticate","arguments":{"name":"root"},"error":"etcdserver: authentication failed, invalid user ID or password","denied":true`)
	logs(kv.Range(alice, &pb.RangeRequest{Key: []byte("a")}))(`"method":"KV/Range","user":"alice","operations":[{"op":"range","key":"a"}],` + denied)
	logs(kv.Put(metadata.AppendToOutgoingContext(ctx, "token", secret), put("a").GetRequestPut()))(
		`"method":"KV/Put","operations":[{"op":"put","key":"a"}],"error":"etcdserver: invalid auth token","denied":true`)
	logs(kv.Txn(alice, &pb.TxnRequest{Success: branch[1:]}))(`"method":"KV/Txn","user":"alice","operations":[` + strings.Join(strings.SplitAfter(listed, "},")[1:8], "") + `{"op":"put","key":"i"}],` + denied)
	logs(kv.Put(alice, &pb.PutRequest{}))(`"method":"KV/Put","user":"alice","operations":[{"op":"put"}],"error":"etcdserver: key is not provided"`)
	stream, err := kv.RangeStream(alice, &pb.RangeRequest{Key: []byte("a")})
	logs(nil, err)("")
	logs(stream.Recv())(`"method":"KV/RangeStream","user":"alice","operations":[{"op":"range","key":"a"}],` + denied)
	watching, cancel := context.WithCancel(alice)
	watch, err := pb.NewWatchClient(f.conn).Watch(watching)
	logs(nil, err)("")
	logs(nil, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w")}}}))("")
	logs(watch.Recv())("")
	cancel()
	want = append(want, `"method":"Watch/Watch","user":"alice","arguments":{"key":"w"},`+denied)

	overHTTP := func(path, body, authorization, line string) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+f.addr+path, strings.NewReader(body))
		logs(nil, err)("")
		req.Header.Set("Authorization", authorization)
		req.Header.Set("X-Forwarded-For", "192.0.2.1") // must not be believed
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		logs(nil, err)("")
		resp.Body.Close()
		want = append(want, line)
	}
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	overHTTP("/v3/kv/put", `{"key":"YQ==","value":"`+encode(secret)+`"}`, token, `"method":"KV/Put","user":"root","operations":[{"op":"put","key":"a"}],"revision":5`)
	overHTTP("/status/", "", "Basic "+encode("alice:"+secret), `"method":"/status/","user":"alice",`+denied)
	// A large response is sent in encoded form.
	logs(kv.Put(root, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 1<<20)}))(`"method":"KV/Put","user":"root","operations":[{"op":"put","key":"a"}],"revision":6`)
	replace := put("a")
	replace.GetRequestPut().PrevKv = true
	logs(kv.Txn(root, &pb.TxnRequest{Success: []*pb.RequestOp{replace}}))(`"method":"KV/Txn","user":"root","operations":[{"op":"put","key":"a"}],"revision":7`)
	_, err = v3lockpb.NewLockClient(f.conn).Unlock(root, &v3lockpb.UnlockRequest{Key: []byte("a")})
	logs(nil, err)(`"method":"KV/DeleteRange","user":"root","remote":"pipe","operations":[{"op":"delete","key":"a"}],"revision":8`)
	want = append(want, `"method":"/v3lockpb.Lock/Unlock","user":"root","arguments":{"key":"a"},"revision":8`)
	// This call ends its own token.
	logs(users.UserChangePassword(root, &pb.AuthUserChangePasswordRequest{Name: "root", Password: secret + "!"}))(
		`"method":"Auth/UserChangePassword","user":"root","arguments":{"name":"root"},"revision":8`)

	f.server.Stop(ctx)
	// Empty fields are left out of the comparison, and so is the address if it is right.
	usual := regexp.MustCompile(`^{|}$|,"\w+":(""|null|{}|0|false)|,"count":\d+|,"remote":"127\.0\.0\.1(:\d+)?"`)
	got := strings.Split(strings.TrimSuffix(strings.ReplaceAll(out.String(), "/etcdserverpb.", ""), "\n"), "\n")
	for i := range min(len(got), len(want)) {
		if usual.ReplaceAllString(got[i], "") != want[i] || strings.Contains(got[i], `"remote":""`) {
			t.Errorf("line %d is\n%s\nwant\n%s", i+1, got[i], want[i])
		}
	}
	for _, hidden := range []string{secret, encode(secret), token} {
		if strings.Contains(out.String(), hidden) {
			t.Errorf("the log has %q", hidden)
		}
	}
	if len(got) != len(want) {
		t.Errorf("got %d lines, want %d", len(got), len(want))
	}
}
