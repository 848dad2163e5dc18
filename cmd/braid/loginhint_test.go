package main

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestLoginHintIsOnlyForTheCommandsUser(t *testing.T) {
	for _, test := range []struct {
		err  error
		want string
	}{
		{rpctypes.ErrGRPCUserEmpty, "pass --user"},
		{rpctypes.ErrGRPCUserNotFound, "common name is no user"},
		{rpctypes.ErrGRPCPermissionDenied, "the user needs the root role"},
		{fmt.Errorf("failed to read the source: %w", rpctypes.ErrGRPCUserEmpty), "pass --user"},
		{status.Error(codes.FailedPrecondition, "failed to reach the source: http://a: etcdserver: user name is empty"), ""},
		{status.Error(codes.NotFound, `no limit for "etcdserver: permission denied"`), ""},
	} {
		if hint := loginHint(test.err); !strings.Contains(hint, test.want) || (hint == "") != (test.want == "") {
			t.Errorf("%q has the hint %q, want %q", test.err, hint, test.want)
		}
	}
}
