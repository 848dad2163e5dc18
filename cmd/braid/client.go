package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"golang.org/x/term"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/base/trust"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cli"
)

// clientFlags say which nodes to ask and how; they have etcdctl's names, and like etcdctl's they
// are read from ETCDCTL_... variables too.
type clientFlags struct {
	endpoints          []string
	tls                transport.TLSInfo
	insecureSkipVerify bool
	timeout            time.Duration
	dialTimeout        time.Duration
	output             string
	user, password     string // a name alone only after identify
	// sharedCredentials, if set, serve all connections, so that they keep the last complete CA file.
	sharedCredentials func() (credentials.TransportCredentials, error)
	environmentRead   bool
}

func (f *clientFlags) register(cmd *cobra.Command) {
	f.registerCommon(cmd)
	cmd.PersistentFlags().DurationVar(&f.dialTimeout, "dial-timeout", 0, "time to connect to an endpoint before trying the next (default: derived from --command-timeout)")
}

// registerCommon registers the flags that also apply to benchmarks, which make their own connections.
func (f *clientFlags) registerCommon(cmd *cobra.Command) {
	fs := cmd.PersistentFlags()
	cmd.SetGlobalNormalizationFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "endpoint" {
			name = "endpoints"
		}
		return pflag.NormalizedName(name)
	})
	fs.StringSliceVar(&f.endpoints, "endpoints", []string{"127.0.0.1:2379"}, "client addresses of the nodes, tried in order")
	fs.StringVar(&f.tls.TrustedCAFile, "cacert", "", "verify certificates of servers using this CA bundle")
	fs.StringVar(&f.tls.CertFile, "cert", "", "identify the client using this TLS certificate file")
	fs.StringVar(&f.tls.KeyFile, "key", "", "identify the client using this TLS key file")
	fs.BoolVar(&f.insecureSkipVerify, "insecure-skip-tls-verify", false, "skip server certificate verification")
	f.registerUser(fs)
	fs.DurationVar(&f.timeout, "command-timeout", 5*time.Second, "timeout of the command")
	cli.OutputFlag(fs, &f.output)
}

func (f *clientFlags) registerUser(fs *pflag.FlagSet) {
	fs.StringVar(&f.user, "user", "", "username[:password] for authentication (prompt if password is not supplied)")
	fs.StringVar(&f.password, "password", "", "password for authentication (if this option is used, --user option shouldn't include password)")
}

// environment fills in flags that were not given from ETCDCTL_... variables. It reads them only once, because a second
// time would repeat the endpoints and undo identify.
func (f *clientFlags) environment(fs *pflag.FlagSet) error {
	var errs []error
	defer func() { f.environmentRead = true }()
	fs.VisitAll(func(fl *pflag.Flag) {
		key := "ETCDCTL_" + strings.ToUpper(strings.ReplaceAll(fl.Name, "-", "_"))
		if v := os.Getenv(key); v != "" && !f.environmentRead && !fl.Changed && fl.Name != "write-out" && fl.Name != "w" {
			if err := fl.Value.Set(v); err != nil {
				errs = append(errs, fmt.Errorf("%s=%q: %w", key, v, err))
			}
		}
	})
	if f.endpoints = slices.DeleteFunc(f.endpoints, func(e string) bool { return strings.TrimSpace(e) == "" }); len(f.endpoints) == 0 {
		errs = append(errs, errors.New("--endpoints is empty"))
	}
	if f.timeout < 0 {
		errs = append(errs, errors.New("--command-timeout must not be negative"))
	}
	return usage(errors.Join(errs...))
}

// parseEndpoint returns an endpoint that has a scheme.
func (f *clientFlags) parseEndpoint(text string) (endpoint.Endpoint, error) {
	e, err := endpoint.Parse(text)
	e.Scheme = cmp.Or(e.Scheme, endpoint.DefaultScheme(f.tls.CertFile != "" || f.tls.TrustedCAFile != "" || f.insecureSkipVerify))
	return e, usage(err)
}

// target returns an endpoint's gRPC target, and whether to use TLS.
func (f *clientFlags) target(text string) (target string, secure bool, err error) {
	e, err := f.parseEndpoint(text)
	return e.Target(), e.Secure(), err
}

// connect dials an address and logs in. Calls on the connection need the context that it returns.
func (f *clientFlags) connect(ctx context.Context, address string, timeout time.Duration, options ...grpc.DialOption) (context.Context, *grpc.ClientConn, error) {
	conn, err := f.dialWithin(address, timeout, options...)
	if err != nil {
		return nil, nil, err
	}
	ctx, err = f.authenticate(ctx, conn)
	if err != nil {
		_ = conn.Close() // nothing was written through it
		return nil, nil, err
	}
	return ctx, conn, nil
}

// dialTimeoutAt keeps a hung endpoint from using up the time of those after it.
func (f *clientFlags) dialTimeoutAt(i int) time.Duration {
	if f.dialTimeout == 0 && i < len(f.endpoints)-1 {
		return f.timeout / 3
	}
	return f.dialTimeout
}

func (f *clientFlags) dialWithin(address string, timeout time.Duration, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	e, err := f.parseEndpoint(address)
	var creds credentials.TransportCredentials
	switch {
	case err != nil || !e.Secure():
	case f.sharedCredentials != nil:
		creds, err = f.sharedCredentials()
	default:
		creds, err = f.credentials(nil)
	}
	if err != nil {
		return nil, err
	}
	return e.Dial(creds, append(endpoint.ConnectTimeout(timeout).Options(), options...)...)
}

func (f *clientFlags) credentials(log *zap.Logger) (credentials.TransportCredentials, error) {
	tc, err := f.tlsConfig()
	if err != nil {
		return nil, err
	}
	return trust.Credentials(tc, f.tls.TrustedCAFile, log), nil
}

func (f *clientFlags) tlsConfig() (*tls.Config, error) {
	info := f.tls
	info.InsecureSkipVerify = f.insecureSkipVerify
	return trust.ClientConfig(info)
}

// identify takes name and password apart by etcdctl's rules: a password of its own leaves the name whole, and without
// any it is asked for.
func (f *clientFlags) identify(cmd *cobra.Command) (err error) {
	if f.user == "" || f.password != "" {
		return nil
	}
	name, password, found := strings.Cut(f.user, ":")
	if !found {
		password, err = askPassword(cmd.InOrStdin(), cmd.ErrOrStderr())
	}
	f.user, f.password = name, password
	return err
}

// askPassword reads a password, from a terminal without showing it.
func askPassword(in io.Reader, out io.Writer) (string, error) {
	fmt.Fprint(out, "Password: ")
	var line string
	var err error
	if f, ok := in.(interface{ Fd() uintptr }); ok && term.IsTerminal(int(f.Fd())) {
		var b []byte
		b, err = term.ReadPassword(int(f.Fd()))
		line = string(b)
		fmt.Fprintln(out)
	} else if line, err = bufio.NewReader(in).ReadString('\n'); errors.Is(err, io.EOF) && line != "" {
		err = nil
	}
	if err != nil {
		return "", fmt.Errorf("reading the password: %w", err)
	}
	return strings.TrimSpace(line), nil
}

// authenticate returns a context whose calls over conn are the user's. Without a name, or while authentication is not
// enabled, they are nobody's.
func (f *clientFlags) authenticate(ctx context.Context, conn *grpc.ClientConn) (context.Context, error) {
	if f.user == "" {
		return ctx, nil
	}
	actx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	resp, err := pb.NewAuthClient(conn).Authenticate(actx, &pb.AuthenticateRequest{Name: f.user, Password: f.password})
	if errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled) {
		return ctx, nil
	}
	if err != nil {
		return nil, err
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token), nil
}

// loginHint says what to do if an error is one of etcd's refusals of the command's own user.
func loginHint(err error) string {
	switch {
	case changes.Is(err, rpctypes.ErrUserEmpty):
		return " (authentication is enabled: pass --user, or set ETCDCTL_USER)"
	case changes.Is(err, rpctypes.ErrUserNotFound):
		return " (the certificate's common name is no user: pass root's certificate, or --user)"
	case status.Code(err) == codes.PermissionDenied:
		return " (the user needs the root role, or another role that allows this; braid roles --help lists them)"
	}
	return ""
}

// withLoginHint returns the message of a node's response, and that hint.
func withLoginHint(err error) string { return status.Convert(err).Message() + loginHint(err) }

// with calls fn with a client of the first endpoint that answers.
func (f *clientFlags) with(cmd *cobra.Command, fn func(ctx context.Context, c adminpb.AdminClient) error) error {
	return f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error { return fn(ctx, adminpb.NewAdminClient(conn)) })
}

// withPD is with for a command that begins by reading PD's status, which has the stores' names.
func (f *clientFlags) withPD(cmd *cobra.Command, fn func(context.Context, adminpb.AdminClient, *adminpb.PDStatusResponse) error) error {
	return f.with(cmd, func(ctx context.Context, c adminpb.AdminClient) error {
		pd, err := c.PDStatus(ctx, &adminpb.PDStatusRequest{})
		if err != nil {
			return err
		}
		return fn(ctx, c, pd)
	})
}

// withConn is with for any service.
func (f *clientFlags) withConn(cmd *cobra.Command, fn func(ctx context.Context, conn *grpc.ClientConn) error) error {
	if err := f.environment(cmd.Flags()); err != nil {
		return err
	}
	if err := f.identify(cmd); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), f.timeout)
	defer cancel()
	var errs []error
	for i, ep := range f.endpoints {
		conn, err := f.dialWithin(ep, f.dialTimeoutAt(i))
		if err != nil {
			return err
		}
		uctx, err := f.authenticate(ctx, conn)
		if err == nil {
			err = fn(uctx, conn)
		}
		_ = conn.Close() // nothing is written through it any more
		code := status.Code(err)
		if errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) { // a learner does not authenticate users
			code = codes.Unavailable
		} else if errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			return fmt.Errorf("%s: %w", ep, rpctypes.ErrAuthFailed)
		}
		switch code {
		case codes.OK:
			return nil
		case codes.Unavailable:
			text := status.Convert(err).Message()
			if reason, failed := bench.ConnectionError(text); failed {
				text = "no connection: " + reason
			}
			errs = append(errs, failure.CodeOf(err).Errorf("%s: %s", ep, text))
		case codes.Unimplemented:
			errs = append(errs, fmt.Errorf("%s does not serve braid's admin service for this command: is it the client URL of a braid node of this version?", ep))
		case codes.DeadlineExceeded: // what the nodes before had to say is why there was no time left
			return errors.Join(append(errs, failure.CodeOf(err).Errorf("%s: %s", ep, status.Convert(err).Message()))...)
		default:
			return failure.CodeOf(err).Errorf("%s: %s", ep, withLoginHint(err))
		}
	}
	return errors.Join(errs...)
}
