package failure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestCodeOf(t *testing.T) {
	down := status.Error(codes.Unavailable, "connection refused")
	for want, errs := range map[Code][]error{
		Unreachable: {down, context.DeadlineExceeded, rpctypes.ErrNoLeader, errors.Join(errors.New("other"), down),
			&net.OpError{Op: "dial", Err: syscall.ENOENT}},
		Denied: {rpctypes.ErrGRPCPermissionDenied, rpctypes.ErrGRPCUserEmpty, rpctypes.ErrAuthFailed, rpctypes.ErrGRPCInvalidAuthToken,
			errors.Join(down, rpctypes.ErrGRPCUserNotFound), &fs.PathError{Err: syscall.EACCES},
			status.Error(codes.Unavailable, "remote error: tls: certificate required")},
		NotFound: {status.Error(codes.NotFound, "region 9"), &fs.PathError{Err: syscall.ENOENT}, NotFound.Errorf("no store"), rpctypes.ErrGRPCCompacted},
		Invalid: {status.Error(codes.InvalidArgument, "x"), Invalid.Errorf("--config-file: %w", fs.ErrNotExist),
			status.Error(codes.Unavailable, "tls: failed to verify certificate: x509: unknown authority")},
		Other: {errors.New("permission denied"), context.Canceled, status.Error(codes.FailedPrecondition, "no quorum would remain"),
			&net.OpError{Op: "listen", Err: syscall.EADDRINUSE}},
	} {
		for _, err := range errs {
			if got := CodeOf(fmt.Errorf("context: %w", err)); got != want {
				t.Errorf("%v has the code %s, want %s", err, got, want)
			}
		}
	}
}
