//go:build linux

package testcluster

import (
	"context"
	"crypto/tls"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// Credentials are a client's. The zero value is anonymous and uses no TLS.
type Credentials struct {
	// CertFile is self-signed, and so is also the CA.
	CertFile, KeyFile string
	User, Password    string
}

// TLS returns nil if there is no certificate.
func (c Credentials) TLS() (*tls.Config, error) {
	if c.CertFile == "" {
		return nil, nil
	}
	return c.tlsInfo().ClientConfig()
}

func (c Credentials) tlsInfo() *transport.TLSInfo {
	return &transport.TLSInfo{CertFile: c.CertFile, KeyFile: c.KeyFile, TrustedCAFile: c.CertFile}
}

// Flags returns the credentials as flags of braid and etcdctl.
func (c Credentials) Flags() (flags []string) {
	if c.CertFile != "" {
		flags = append(flags, "--cacert="+c.CertFile, "--cert="+c.CertFile, "--key="+c.KeyFile)
	}
	if c.User != "" {
		flags = append(flags, "--user="+c.User+":"+c.Password)
	}
	return flags
}

// ServerFlags make a node present the certificate, and require it of clients and peers.
func (c Credentials) ServerFlags() (flags []string) {
	for _, side := range []string{"--", "--peer-"} {
		flags = append(flags, side+"cert-file="+c.CertFile, side+"key-file="+c.KeyFile, side+"trusted-ca-file="+c.CertFile, side+"client-cert-auth")
	}
	return flags
}

// Dial returns a connection without the retries of etcd's client. It logs in at its first call, and repeats only a
// request whose token was refused.
func (c Credentials) Dial(endpoint string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	config, err := c.TLS()
	if err != nil {
		return nil, err
	}
	security := insecure.NewCredentials()
	if config != nil {
		security = credentials.NewTLS(config)
	}
	if c.User != "" {
		l := &login{as: c}
		opts = append(opts, grpc.WithChainUnaryInterceptor(l.unary), grpc.WithChainStreamInterceptor(l.stream))
	}
	return grpc.NewClient(endpoint, append(opts, grpc.WithTransportCredentials(security))...)
}

// login holds the token of a connection.
type login struct {
	as Credentials

	mu    sync.Mutex
	token string
}

// tokenAfter returns another token than the refused one, which is empty at first.
func (l *login) tokenAfter(ctx context.Context, conn *grpc.ClientConn, refused string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == refused {
		resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: l.as.User, Password: l.as.Password})
		if err != nil {
			return "", err
		}
		l.token = resp.Token
	}
	return l.token, nil
}

func (l *login) unary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) (err error) {
	if method == pb.Auth_Authenticate_FullMethodName {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	var token string
	for range 2 {
		token, err = l.tokenAfter(ctx, conn, token)
		if err != nil {
			return err
		}
		err = invoke(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token), method, req, reply, conn, opts...)
		if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
			break
		}
	}
	return err
}

func (l *login) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	token, err := l.tokenAfter(ctx, conn, "")
	if err != nil {
		return nil, err
	}
	return open(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token), desc, conn, method, opts...)
}
