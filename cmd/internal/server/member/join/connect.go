package join

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/endpoint"
	"braid/cmd/internal/base/trust"
)

// contactPatience lets a node start a little before the members that it joins.
const contactPatience = time.Minute

// Connect dials a client URL. Calls made with the returned context carry the user's token.
type Connect func(ctx context.Context, url string) (context.Context, *grpc.ClientConn, error)

// Call runs fn on a new connection, because an address or a token may not outlast a long wait.
func (connect Connect) Call(ctx context.Context, url string, timeout time.Duration, fn func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ctx, conn, err := connect(ctx, url)
	if err != nil {
		return err
	}
	defer conn.Close()
	return fn(ctx, conn)
}

// New returns the Joiner that a node's flags describe, and reads the files that they name.
func New(flags *config.Config, peerURLs []string, check func(context.Context, Cluster) error) (*Joiner, error) {
	j := &Joiner{
		Candidate: Candidate{Name: flags.Name, PeerURLs: peerURLs, AfterRemoval: flags.Join.AfterRemoval},
		Check:     check, Patience: contactPatience, Log: flags.Log(),
	}
	for _, u := range flags.Join.Endpoints {
		j.Endpoints = append(j.Endpoints, u.String())
	}
	user, password, err := flags.Join.Credentials()
	if err != nil {
		return nil, err
	}
	j.passwordHint = flags.Join.PasswordHint(password)
	info := flags.JoinTLS()
	tls, err := trust.ClientConfig(info)
	if err != nil {
		return nil, fmt.Errorf("--join-cacert, --join-cert or --join-key: %w", err)
	}
	tls.InsecureSkipVerify = info.InsecureSkipVerify
	j.Connect = connectAs(user, password, trust.Credentials(tls, info.TrustedCAFile, j.Log))
	return j, nil
}

// connectAs ignores the proxy variables, like all traffic between members.
func connectAs(user, password string, secure credentials.TransportCredentials) Connect {
	return func(ctx context.Context, url string) (context.Context, *grpc.ClientConn, error) {
		e, err := endpoint.Parse(url)
		if err != nil {
			return nil, nil, err
		}
		conn, err := e.Dial(secure, grpc.WithNoProxy())
		if err != nil || user == "" {
			return ctx, conn, err
		}
		resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled) {
			return ctx, conn, nil
		}
		if err != nil {
			_ = conn.Close() // nothing was written through it
			return nil, nil, err
		}
		return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token), conn, nil
	}
}
