package gateway_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
	"braid/internal/budget"
	"braid/pd/pdpb"
	"braid/router"
)

type auditRecord struct {
	Method, User, Remote string
	Count                int
	Denied, Uncertain    bool
	Operations           []struct {
		Op, Key string
		Values  json.RawMessage
	}
}

// startAudited returns a gateway, and a function that stops it and returns its audit records.
func startAudited(t *testing.T, kv gateway.KV) (*fixture, func() []auditRecord) {
	var out strings.Builder
	core := zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{MessageKey: "method"}), zapcore.Lock(zapcore.AddSync(&out)), zap.InfoLevel)
	f := start(t, func(c *gateway.Config) {
		c.Audit, c.KV, c.MaxTxnOps = zap.New(core), kv, 1000
		c.Watches, c.Leases = bulkHub(t), sleepyLeases{}
	})
	return f, func() (records []auditRecord) {
		f.server.Stop(t.Context())
		for line := range strings.Lines(out.String()) {
			var r auditRecord
			if err := json.Unmarshal([]byte(line), &r); err != nil {
				t.Fatal(err)
			}
			records = append(records, r)
		}
		return records
	}
}

func auditedPut(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}}
}

// failingTxns fails every transaction.
type failingTxns struct {
	gateway.KV
	err error
}

func (failingTxns) RegionOf([]byte) pdpb.RegionID { return 0 }

func (f failingTxns) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) { return nil, f.err }

func TestAuditListsThePossibleWritesOfAnUnknownOutcome(t *testing.T) {
	req := &pb.TxnRequest{
		Compare: slices.Repeat([]*pb.Compare{{Key: []byte("c")}}, 8),
		Success: []*pb.RequestOp{auditedPut("then", "")},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{auditedPut("else", "")}}}}},
	}
	const possible = "true put then put else"
	for cause, want := range map[error]string{
		context.DeadlineExceeded:    possible,
		context.Canceled:            possible,
		router.ErrTimeout:           possible,
		router.ErrUnknownOutcome:    possible,
		budget.ErrTooLarge:          possible,
		errors.New("unforeseen"):    possible,
		rpctypes.ErrTooManyRequests: "false" + strings.Repeat(" compare c", 8),
	} {
		f, records := startAudited(t, failingTxns{err: cause})
		if _, err := pb.NewKVClient(f.conn).Txn(t.Context(), req); err == nil {
			t.Fatal("the transaction succeeded")
		}
		var got string
		for _, r := range records() {
			got += fmt.Sprint(r.Uncertain)
			for _, op := range r.Operations {
				got += " " + op.Op + " " + op.Key
			}
		}
		if got != want {
			t.Errorf("%v: recorded %q, want %q", cause, got, want)
		}
	}
}

func TestAuditListsEveryWriteOfALargeTransaction(t *testing.T) {
	f, records := startAudited(t, nil)
	req := &pb.TxnRequest{}
	var want, got []string
	for i := range 600 {
		want = append(want, fmt.Sprint("k", i))
		req.Success = append(req.Success, auditedPut(want[i], ""))
	}
	if _, err := pb.NewKVClient(f.conn).Txn(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	for _, r := range records() {
		if len(r.Operations) > 512 || r.Count != len(want) {
			t.Errorf("a record lists %d of %d operations", len(r.Operations), r.Count)
		}
		for _, op := range r.Operations {
			got = append(got, op.Key)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("recorded %d of %d keys", len(got), len(want))
	}
}

func TestAuditRecordsTheValuesOfLimitsOnly(t *testing.T) {
	f, records := startAudited(t, nil)
	const values = `{"size":1048576,"rate":20}`
	kv, limit := pb.NewKVClient(f.conn), auditedPut(gateway.LimitsPrefix+"/a/", values)
	_, putErr := kv.Put(t.Context(), limit.GetRequestPut())
	_, txnErr := kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{
		limit, auditedPut("/a/", values), auditedPut(gateway.LimitsPrefix+"/b/", `{"size":1,"password":"hunter2"}`),
	}})
	if err := errors.Join(putErr, txnErr); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range records() {
		for _, op := range r.Operations {
			got = append(got, string(op.Values))
		}
	}
	if want := []string{values, values, "", ""}; !slices.Equal(got, want) {
		t.Errorf("recorded %q, want %q", got, want)
	}
}

func TestAuditRecordsDeniedLocksAndElections(t *testing.T) {
	f, records := startAudited(t, nil)
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	users, ctx := pb.NewAuthClient(f.conn), t.Context()
	ok(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "p"}))
	ok(users.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "alice", Password: "p"}))
	ok(users.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"}))
	ok(users.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	ok(users.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	login, err := users.Authenticate(ctx, &pb.AuthenticateRequest{Name: "alice", Password: "p"})
	ok(nil, err)
	ctx = metadata.AppendToOutgoingContext(ctx, "token", login.Token)

	denied := func(_ any, err error) {
		t.Helper()
		if rpctypes.Error(err) != rpctypes.ErrPermissionDenied {
			t.Fatalf("got %v, want a denial", err)
		}
	}
	locks, elections := v3lockpb.NewLockClient(f.conn), v3electionpb.NewElectionClient(f.conn)
	name := []byte("n")
	leader := &v3electionpb.LeaderKey{Name: name, Key: []byte("n/1"), Lease: 1}
	denied(locks.Lock(ctx, &v3lockpb.LockRequest{Name: name, Lease: 1}))
	denied(locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: leader.Key}))
	denied(elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: 1}))
	denied(elections.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: leader}))
	denied(elections.Resign(ctx, &v3electionpb.ResignRequest{Leader: leader}))
	denied(elections.Leader(ctx, &v3electionpb.LeaderRequest{Name: name}))
	observation, err := elections.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
	ok(nil, err)
	if _, err := observation.Recv(); !errors.Is(err, io.EOF) {
		t.Fatalf("got %v; etcd ends a denied observation without an error", err)
	}

	var got []string
	for _, r := range records() {
		if r.Denied && r.User == "alice" && strings.HasPrefix(r.Remote, "127.0.0.1:") {
			got = append(got, r.Method[strings.LastIndex(r.Method, "/")+1:])
		}
	}
	if want := strings.Fields("Lock Unlock Campaign Proclaim Resign Leader Observe"); !slices.Equal(got, want) {
		t.Errorf("the denials with the client's address are %q, want %q", got, want)
	}
}
