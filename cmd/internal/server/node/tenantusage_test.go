package node

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/server/diagnose/usageview"
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/server/usage"
	"braid/gateway"
	"braid/internal/background"
)

// A tenant sees its own usage and limits and no other's, and pays for its scan.
func TestTenantUsage(t *testing.T) {
	t.Parallel()
	const keys = 6400 // 100 units
	f := newAccessFixture(t, "simple")
	ctx, root, tenant := within(t), f.clients["root"].grpc, f.clients["nobody"].grpc
	f.n.noError(second(f.auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "a"})))
	own := &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte("/t/a/"), RangeEnd: []byte("/t/a0")}
	f.n.noError(second(f.auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "a", Perm: own})))
	f.n.noError(second(f.auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "nobody", Role: "a"})))
	for i := 0; i < keys; {
		txn := &pb.TxnRequest{}
		for ; len(txn.Success) < 128; i++ {
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Append(nil, "/t/a/", i)}}})
		}
		f.n.noError(second(f.n.kv.Txn(ctx, txn)))
	}
	for key, value := range map[string]string{
		"/t/other/k": "", gateway.LimitsPrefix + "/t/*/": `{"rate":1000,"size":1}`, gateway.LimitsPrefix + "/t/other/x/": `{"rate":5}`,
		gateway.LimitsPrefix + "/t/other/bad/": "malformed",
	} {
		f.n.noError(second(f.n.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})))
	}
	f.n.noError(second(f.auth.AuthEnable(ctx, &pb.AuthEnableRequest{})))
	await := func(what string, holds func() bool) {
		t.Helper()
		for !holds() {
			select {
			case <-ctx.Done():
				t.Fatalf("waiting for %s: %v", what, ctx.Err())
			case <-time.After(50 * time.Millisecond):
			}
		}
	}
	await("the other tenant to be full", func() bool {
		return strings.Contains(fmt.Sprint(mustDo[limit.Listing](t)(limit.List(ctx, root)).Rows()), `"/t/other/"`)
	})

	listing := mustDo[limit.Listing](t)(limit.ListOf("/t/a/")(ctx, tenant))
	if len(listing.Limits) != 1 || len(listing.Tenants) != 1 || listing.Tenants[0].Rate != 1000 || strings.Contains(fmt.Sprint(listing), "other") {
		t.Errorf("the tenant's limits: %v", listing)
	}
	measure := func(ctx context.Context, user, prefix string) (*usageview.View, error) {
		return usageview.Fetch(ctx, f.clients[user].grpc, usage.Query{Prefix: []byte(prefix)}, patience, func(int64, int64) {}, func(background.Cause) {})
	}
	for _, prefix := range []string{"", "/t/", "/t/a", "/t/other/"} {
		_, listed := limit.ListOf(prefix)(ctx, tenant)
		_, measured := measure(ctx, "nobody", prefix)
		for _, err := range []error{listed, measured} {
			if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), "name a prefix") {
				t.Errorf("%q: the limits: %v; the usage: %v", prefix, listed, measured)
			}
		}
	}

	paid := func() float64 {
		return mustDo[limit.Listing](t)(limit.ListOf("/t/a/")(ctx, tenant)).Tenants[0].UnitsPerSecond
	}
	mustDo[*usageview.View](t)(measure(ctx, "root", "/t/a/"))
	if units := paid(); units != 0 {
		t.Errorf("root's scan cost the tenant %v units/s", units)
	}
	v := mustDo[*usageview.View](t)(measure(ctx, "nobody", "/t/a/"))
	if v.Total.Keys != keys || v.Total.Tenant.GetRate() != 1000 || len(v.Warnings) > 0 {
		t.Errorf("the tenant's usage: %+v", v)
	}
	await("the scan's keys to be charged", func() bool { return paid() > 2 }) // averaged over ten seconds
}
