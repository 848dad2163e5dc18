// Package failure classifies the errors of commands for scripts, which see the code with -o json.
package failure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/endpoint"
)

// Code is a kind of failure. The values are part of the commands' output, and must not change.
type Code string

const (
	Unreachable Code = "unreachable" // no response in time; a change may still take effect
	Denied      Code = "denied"      // credentials are missing or wrong, or lack a permission
	NotFound    Code = "not-found"
	Invalid     Code = "invalid" // the command line, a setting or a request is wrong
	Other       Code = "failed"
)

// Coder is an error that knows its code.
type Coder interface {
	error
	FailureCode() Code
}

type coded struct {
	error
	code Code
}

var _ Coder = coded{}

func (c coded) FailureCode() Code { return c.code }
func (c coded) Unwrap() error     { return c.error }

// Errorf is fmt.Errorf with a code, which overrides that of a wrapped error.
func (c Code) Errorf(format string, args ...any) error {
	return coded{fmt.Errorf(format, args...), c}
}

// CodeOf returns the code of the outermost error that has one. Among joined errors, a refusal counts before an
// endpoint that did not respond, because another attempt would not cure it.
func CodeOf(err error) Code {
	switch e := err.(type) {
	case Coder:
		return e.FailureCode()
	case interface{ GRPCStatus() *status.Status }:
		return ofStatus(e.GRPCStatus())
	case rpctypes.EtcdError:
		return ofStatus(status.New(e.Code(), e.Error()))
	case *net.OpError:
		if e.Op == "listen" {
			return Other
		}
		return Unreachable
	case interface{ Unwrap() error }:
		return CodeOf(e.Unwrap())
	case interface{ Unwrap() []error }:
		code := Other
		for _, part := range e.Unwrap() {
			if c := CodeOf(part); c == Unreachable {
				code = c
			} else if c != Other {
				return c
			}
		}
		return code
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return Unreachable
	case errors.Is(err, fs.ErrPermission):
		return Denied
	case errors.Is(err, fs.ErrNotExist):
		return NotFound
	}
	return Other
}

func ofStatus(s *status.Status) Code {
	switch rpctypes.Error(s.Err()) {
	case rpctypes.ErrUserEmpty, rpctypes.ErrUserNotFound, rpctypes.ErrAuthFailed, rpctypes.ErrAuthOldRevision:
		return Denied // etcd gives these the codes of other failures
	case rpctypes.ErrCompacted:
		return NotFound
	}
	if endpoint.Misconfigured(s.Err()) {
		if strings.Contains(s.Message(), "remote error: tls: ") { // the server rejects the client's certificate
			return Denied
		}
		return Invalid
	}
	switch s.Code() {
	case codes.Unavailable, codes.DeadlineExceeded:
		return Unreachable
	case codes.PermissionDenied, codes.Unauthenticated:
		return Denied
	case codes.NotFound:
		return NotFound
	case codes.InvalidArgument, codes.OutOfRange:
		return Invalid
	}
	return Other
}
