package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/trust"
)

// SourceConfig reads the files that the flags name.
func SourceConfig(flags *config.Standby, log *zap.Logger) (c changes.Config, err error) {
	if !flags.Enabled() {
		return c, nil
	}
	if c.User, c.Password, err = flags.Credentials(); err != nil {
		return c, err
	}
	info := flags.TLS
	info.Logger = log
	tls, err := trust.ClientConfig(info)
	if err != nil {
		return c, fmt.Errorf("--standby-cacert, --standby-cert or --standby-key: %w", err)
	}
	secure := trust.CredentialsWithRejections(tls, flags.TLS.TrustedCAFile, log)
	for _, u := range flags.Source {
		c.Endpoints = append(c.Endpoints, u.String())
	}
	hint := grpc.WithChainUnaryInterceptor(explainLogin(flags.PasswordHint(c.Password)))
	c.Dial = func(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
		e, err := endpoint.Parse(address)
		if err != nil {
			return nil, err
		}
		return e.Dial(secure, append(options, hint)...)
	}
	return c, nil
}

type refusedPassword struct {
	cause error
	hint  string
}

func (e refusedPassword) Error() string { return rpctypes.ErrAuthFailed.Error() + "; " + e.hint }
func (e refusedPassword) Unwrap() error { return e.cause }

// explainLogin adds a hint, if there is one, to the refusal of a password.
func explainLogin(hint string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, req, resp, conn, opts...)
		if hint != "" && changes.Is(err, rpctypes.ErrAuthFailed) {
			return refusedPassword{err, hint}
		}
		return err
	}
}

// refusesLogin reports whether the source runs, but does not let the standby in. A server whose certificate the
// standby cannot verify may be anything, so the source then counts as unreachable.
func refusesLogin(err error) bool {
	_, rejected := errors.AsType[*trust.RejectedError](err)
	return rejected || changes.Denied(err)
}

// loginAdvice is for a command that fails because the source refuses the standby, which --user cannot correct.
func loginAdvice(err error) string {
	if !refusesLogin(err) {
		return ""
	}
	return " (restart the standby with a --standby-user or --standby-cert that has the root role on the source)"
}

// describe returns an error as valid UTF-8, with advice on the usual mistakes in the flags.
func describe(err error) string {
	text := strings.ToValidUTF8(err.Error(), "?")
	switch {
	case errors.Is(err, changes.ErrOtherCluster):
		return text + " (if --standby-of names a proxy, switch that back to the source, and name the source's members instead)"
	case refusesLogin(err):
		return text + " (--standby-user or --standby-cert must name a user with the root role)"
	case status.Code(err) == codes.Unimplemented:
		return text + " (is it a client URL?)"
	}
	return text
}
