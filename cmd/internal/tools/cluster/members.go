package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/server/member/admission"
	"braid/internal/backoff"
)

// Values of Node.Pending. Each is the subcommand that finishes the change.
const (
	pendingAdd    = "add"
	pendingRemove = "remove"
)

const (
	retryInterval  = 200 * time.Millisecond
	requestTimeout = 10 * time.Second
	// unhealthyTimeout is how long "unhealthy cluster" is retried. The strict checks return it for a
	// few seconds after any member has connected.
	unhealthyTimeout = 15 * time.Second
)

// Change describes the running cluster that Add or Remove changes.
type Change struct {
	Dir            string
	Binary         string // the program of a new node
	User, Password string // root's, if authentication is enabled
	Out            io.Writer
}

// Add adds a node as a learner, starts it, and promotes it once it has caught up. If an earlier
// call was interrupted, it finishes that node instead.
func Add(ctx context.Context, o Change) (*State, error) {
	s, err := o.load()
	if err != nil {
		return nil, err
	}
	s.Binary = o.Binary
	client, err := o.connect(ctx, s)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Pending == pendingAdd })
	if i < 0 {
		if i = len(s.Nodes); i >= NodesMax {
			return nil, fmt.Errorf("a local cluster has at most %d nodes", NodesMax)
		}
		s.Nodes = append(s.Nodes, newNode(s.Created, s.BasePort))
		s.Created++
	}
	n := &s.Nodes[i]
	if err := s.portsFree(); err != nil {
		return nil, err
	}
	var members []*pb.Member
	if err := o.retry(ctx, "add "+n.Name, func(ctx context.Context) (err error) {
		members, err = addLearner(ctx, client, n)
		return err
	}); err != nil {
		return nil, err
	}
	var id uint64
	var peers []string
	for _, m := range members {
		if n.is(m) {
			id, m.Name = m.ID, n.Name
		}
		for _, u := range m.PeerURLs {
			peers = append(peers, m.Name+"="+u)
		}
	}
	n.Pending, n.Join = pendingAdd, strings.Join(peers, ",")
	if err := s.save(o.Dir); err != nil {
		return nil, err
	}
	fmt.Fprintf(o.Out, "%s added as learner %x\n", n.Name, id)

	c := &child{node: n}
	if !n.Process.Alive() {
		if c, err = s.launch(o.Dir, n); err != nil {
			return nil, err
		}
		if err := s.save(o.Dir); err != nil {
			return nil, errors.Join(err, s.stopChildren(o.Dir, []*child{c}))
		}
		fmt.Fprintf(o.Out, "%s started (process %d), log %s\n", n.Name, n.Process.PID, filepath.Join(o.Dir, n.Log))
	}
	if err := o.retry(ctx, "promote "+n.Name, func(ctx context.Context) error {
		if !n.Process.Alive() {
			return c.failed(o.Dir, "exited")
		}
		if _, err := client.MemberPromote(ctx, id); !errors.Is(err, rpctypes.ErrMemberNotLearner) {
			return err
		}
		return nil // an earlier attempt succeeded
	}); err != nil {
		return nil, err
	}
	n.Pending = ""
	if err := s.save(o.Dir); err != nil {
		return nil, err
	}
	return s, s.waitReady(ctx, o.Dir, []*Node{n}, []*child{c}, o.Out)
}

// addLearner adds n unless an earlier attempt did, and returns all members.
func addLearner(ctx context.Context, client *clientv3.Client, n *Node) ([]*pb.Member, error) {
	list, err := client.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(list.Members, n.is) {
		return list.Members, nil
	}
	added, err := client.MemberAddAsLearner(ctx, []string{n.Peer})
	if err != nil {
		return nil, err
	}
	return added.Members, nil
}

// Remove removes the named node. Once the cluster no longer lists it, its process is stopped and
// its data deleted. An interrupted call can be repeated.
func Remove(ctx context.Context, o Change, name string) (*State, error) {
	s, err := o.load()
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(s.Nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the cluster has no node %q; braid cluster status lists the nodes", name)
	}
	n := &s.Nodes[i]
	if !slices.ContainsFunc(s.Settled(), func(other *Node) bool { return other != n }) {
		return nil, fmt.Errorf("%s is the last node and cannot be removed; braid cluster stop stops it", name)
	}
	// Recorded first: a removed node refuses to start, which must not fail Start.
	before := n.Pending
	n.Pending = pendingRemove
	if err := s.save(o.Dir); err != nil {
		return nil, err
	}
	if err := o.removeMember(ctx, s, n); err != nil {
		var refused rpctypes.EtcdError
		if errors.As(err, &refused) {
			n.Pending = before
			err = errors.Join(err, s.save(o.Dir))
		}
		return nil, err
	}
	if err := s.stopNodes(ctx, o.Dir, []*Node{n}, io.Discard); err != nil {
		return nil, err
	}
	if err := os.RemoveAll(filepath.Join(o.Dir, n.DataDir)); err != nil {
		return nil, err
	}
	fmt.Fprintf(o.Out, "%s removed and its data deleted; its log is %s\n", name, filepath.Join(o.Dir, n.Log))
	s.Nodes = slices.Delete(s.Nodes, i, i+1)
	return s, s.save(o.Dir)
}

func (o *Change) removeMember(ctx context.Context, s *State, n *Node) error {
	client, err := o.connect(ctx, s)
	if err != nil {
		return err
	}
	defer client.Close()
	return o.retry(ctx, "remove "+n.Name, func(ctx context.Context) error {
		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list.Members, n.is); i >= 0 {
			if _, err := client.MemberRemove(ctx, list.Members[i].ID); !errors.Is(err, rpctypes.ErrMemberNotFound) {
				return err
			}
		}
		return nil
	})
}

// waitForMembers is waitReady for all settled nodes. A node whose member another tool has removed refuses to start,
// which must not stop the others. It keeps its data until Remove.
func (s *State) waitForMembers(ctx context.Context, dir string, mine []*child, out io.Writer) error {
	for {
		settled := s.Settled()
		err := s.waitReady(ctx, dir, settled, mine, out)
		failed, ok := errors.AsType[*NodeError](err)
		if !ok || !failed.removed() || len(settled) == 1 {
			return err
		}
		n := settled[slices.IndexFunc(settled, func(n *Node) bool { return n.Name == failed.Node })]
		n.Pending = pendingRemove
		if err := s.save(dir); err != nil {
			return err
		}
		fmt.Fprintf(out, "%s is no longer a member; braid cluster remove %s%s deletes its data\n", n.Name, n.Name, DirFlag(dir))
	}
}

// removed reports whether the node has logged that its member was removed.
func (e *NodeError) removed() bool {
	return strings.Contains(e.What+strings.Join(e.Last, "\n"), admission.ErrRemoved.Error())
}

// is reports whether m is this node's member. A member has no name until it has started.
func (n *Node) is(m *pb.Member) bool { return m.Name == n.Name || slices.Contains(m.PeerURLs, n.Peer) }

func (o *Change) load() (*State, error) {
	s, err := Load(o.Dir)
	if err != nil {
		return nil, err
	}
	o.Dir, err = filepath.Abs(o.Dir)
	return s, err
}

// connect returns a client of the running voters.
func (o *Change) connect(ctx context.Context, s *State) (*clientv3.Client, error) {
	var endpoints []string
	for _, n := range s.Settled() {
		if n.Process.Alive() {
			endpoints = append(endpoints, n.Client)
		}
	}
	if len(endpoints) == 0 {
		return nil, errors.New("the cluster is not running; run braid cluster start, then repeat this command")
	}
	return clientv3.New(clientv3.Config{Context: ctx, Endpoints: endpoints, Username: o.User, Password: o.Password,
		DialTimeout: requestTimeout, MaxUnaryRetries: 1, Logger: zap.NewNop()})
}

// retry repeats a request while its error is temporary, and prints what it waits for. Copying data
// may take any time, so only ctx bounds it.
func (o *Change) retry(ctx context.Context, action string, request func(context.Context) error) error {
	began, printed := time.Now(), ""
	for {
		rctx, cancel := context.WithTimeout(ctx, requestTimeout)
		err := request(rctx)
		cancel()
		if err == nil {
			return nil
		}
		if !temporary(err) || errors.Is(err, rpctypes.ErrUnhealthy) && time.Since(began) > unhealthyTimeout {
			return fmt.Errorf("failed to %s: %w", action, err)
		}
		if err.Error() != printed && time.Since(began) > 2*time.Second {
			printed = err.Error()
			fmt.Fprintf(o.Out, "waiting to %s: %s\n", action, waitReason(err))
		}
		if err := backoff.Sleep(ctx, retryInterval); err != nil {
			return fmt.Errorf("failed to %s: %w", action, err)
		}
	}
}

// waitReason rewords the refusals that every change meets, because etcd's texts sound like failures.
func waitReason(err error) string {
	switch {
	case errors.Is(err, rpctypes.ErrUnhealthy):
		return "the members must have been connected for five seconds"
	case errors.Is(err, rpctypes.ErrMemberLearnerNotReady):
		return "it is still catching up"
	}
	return err.Error()
}

func temporary(err error) bool {
	var e rpctypes.EtcdError
	if errors.As(err, &e) {
		return e.Code() == codes.Unavailable || errors.Is(err, rpctypes.ErrMemberLearnerNotReady)
	}
	return status.Code(err) == codes.Unavailable || errors.Is(err, context.DeadlineExceeded)
}
