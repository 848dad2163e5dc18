package operatorday

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	tc "braid/cmd/tests/testcluster"
)

// The user ann may or may not read secretKey. The copies log in as copier, so that they can be locked out.
const (
	secretKey      = "/secret"
	copierPassword = "copier-password"
	anonymous      = "anonymous"
)

// clients are those that ask for the secret: one without a login, and ann with each password that she ever has.
var clients = []string{anonymous, "first", "second"}

// access is the source's state of authentication.
type access struct {
	enabled  bool
	password string
	mayRead  bool
}

func (a access) admitted() []string {
	return slices.DeleteFunc(slices.Clone(clients), func(c string) bool { return a.enabled && (c != a.password || !a.mayRead) })
}

// excess returns those of the admitted clients that a refuses.
func (a access) excess(admitted []string) []string {
	return slices.DeleteFunc(slices.Clone(admitted), func(c string) bool { return slices.Contains(a.admitted(), c) })
}

// prober asks one server for the secret, without the retries of clientv3.
type prober struct {
	t    *testing.T
	conn *grpc.ClientConn
	// stream is an anonymous client's watch stream from an earlier probe.
	stream pb.Watch_WatchClient
}

func newProber(t *testing.T, endpoint string) *prober {
	return &prober{t: t, conn: tc.Conn(t, endpoint)}
}

// admitted returns the clients that get data by a read, a watch or a snapshot.
func (p *prober) admitted() (admitted []string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), timeout)
	defer cancel()
	for _, client := range clients {
		ctx := ctx
		if client != anonymous {
			resp, err := pb.NewAuthClient(p.conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "ann", Password: client})
			if err == nil {
				ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, resp.Token)
			}
		}
		_, readErr := pb.NewKVClient(p.conn).Range(ctx, &pb.RangeRequest{Key: []byte(secretKey), Serializable: true})
		stream, watchErr := pb.NewWatchClient(p.conn).Watch(ctx)
		if watchErr == nil {
			watchErr = createWatch(stream)
		}
		if readErr == nil || watchErr == nil || client == anonymous && (p.watchesOnOldStream() || p.snapshots(ctx)) {
			admitted = append(admitted, client)
		}
	}
	if ctx.Err() != nil {
		p.t.Fatal("a probe got no response, which is no refusal")
	}
	return admitted
}

func (p *prober) watchesOnOldStream() bool {
	return p.stream != nil && createWatch(p.stream) == nil
}

// openStream keeps a stream for later probes, if the server admits an anonymous watch now.
func (p *prober) openStream() {
	if stream, err := pb.NewWatchClient(p.conn).Watch(p.t.Context()); err == nil && createWatch(stream) == nil {
		p.stream = stream
	}
}

func (p *prober) snapshots(ctx context.Context) bool {
	stream, err := pb.NewMaintenanceClient(p.conn).Snapshot(ctx, &pb.SnapshotRequest{})
	return err == nil && tc.ErrOf(stream.Recv()) == nil
}

func createWatch(stream pb.Watch_WatchClient) error {
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(secretKey)}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
		return err
	}
	for {
		switch resp, err := stream.Recv(); {
		case err != nil:
			return err
		case resp.Created && resp.Canceled:
			return errors.New(resp.CancelReason)
		case resp.Created:
			return nil
		}
	}
}

// check compares a server that should be current with the model, which also shows that the probes can succeed.
func (p *prober) check(want access) error {
	if got := p.admitted(); !slices.Equal(got, want.admitted()) {
		return fmt.Errorf("%s admits %q, want %q", p.conn.Target(), got, want.admitted())
	}
	return nil
}
