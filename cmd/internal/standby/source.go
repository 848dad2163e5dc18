package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"braid/cmd/internal/config"
	"braid/cmd/internal/endpoint"
	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/trust"
)

// SourceConfig reads the files that the flags name.
func SourceConfig(flags *config.Standby, log *zap.Logger) (c changes.Config, err error) {
	if !flags.Enabled() {
		return c, nil
	}
	if c.User, c.Password, err = flags.Credentials(); err != nil {
		return c, err
	}
	tls, err := flags.TLS.ClientConfig()
	if err != nil {
		return c, fmt.Errorf("--standby-cacert, --standby-cert or --standby-key: %w", err)
	}
	secure := trust.Credentials(tls, flags.TLS.TrustedCAFile, log)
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

// refusesLogin reports whether the source runs, but does not let the standby in.
func refusesLogin(err error) bool {
	return err != nil && (changes.Denied(err) || strings.Contains(err.Error(), "tls: ")) // gRPC keeps only the text of a failed handshake
}

// describe returns an error as valid UTF-8, with advice on the usual mistakes in the flags.
func describe(err error) string {
	text := strings.ToValidUTF8(err.Error(), "?")
	switch {
	case errors.Is(err, changes.ErrOtherCluster):
		return text + " (if --standby-of names a proxy, switch that back to the source, and name the source's members instead)"
	case changes.Denied(err):
		return text + " (--standby-user or --standby-cert must name a user with the root role)"
	case strings.Contains(text, "unknown service") || strings.Contains(text, "http2: frame too large"):
		return text + " (is it a client URL, with the right scheme?)"
	}
	return text
}
