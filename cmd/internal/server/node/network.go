package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/version"
	"braid/cmd/internal/recovery"
	"braid/cmd/internal/rpc/peercall"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/member/peering"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// dialConfig returns the settings for connecting to peers.
func (n *Node) dialConfig() (dial transport.Config, err error) {
	dial.LocalAddr = n.cfg.PeerLocalAddr()
	if !n.cfg.PeerTLS.Empty() {
		dial.Credentials, err = n.cfg.TLSFiles().PeerCredentials(n.cfg.PeerTLS)
		if err != nil {
			return dial, fmt.Errorf("TLS between peers: %w", err)
		}
	}
	return dial, nil
}

// openNetwork builds the transport between stores. It neither dials nor accepts before servePeers.
func (n *Node) openNetwork(dial transport.Config) error {
	t, err := transport.New(transport.Config{
		PingInterval: pingInterval, DownAfter: downAfter(n.cfg), Stalled: func() bool { return n.disk.Facts().Down() },
		Self: n.self, ClusterID: n.cluster, Release: version.Release, Credentials: dial.Credentials, LocalAddr: dial.LocalAddr, Logger: n.log, Metrics: n.metrics.transport(n.self, n.table().Members),
		QueueBytes: int(n.memory.Queue / 2), CallBytes: int(n.memory.Queue),
		Linger: rpcid.Write, Lingered: n.metrics.batchDelay("forward"), Borrows: rpcid.Write,
		// A store that numbers its entries itself must not vote with one that waits for cuts (A16).
		Terms:      n.identity.Terms,
		Gatekeeper: n.peering, Fresh: n.peering.Joining, Admit: n.peering.Admit, Refused: n.refusals.note,
	})
	if err != nil {
		return err
	}
	n.net, n.peers = t, &peercall.Endpoint{Self: n.self, Network: t, Table: n.table, Tasks: n.tasks}
	recovery.ServeExports(n.peers, func() recovery.Local { return localState(n) })
	return nil
}

// pingInterval does not grow with the election timeout, because it decides how soon a failed link is routed around.
const pingInterval = 250 * time.Millisecond

// downAfter is how long a store may be silent before its leaders are replaced: an election timeout, as in etcd.
// It is at least a second, because the verdict affects every group and request on the store.
func downAfter(cfg *config.Config) time.Duration {
	return max(cfg.ElectionTimeout(), time.Second)
}

// servePeers lets the other stores in and goes to meet them. Everything that handles frames and
// calls is registered by now.
func (n *Node) servePeers(peers []boundListener) {
	n.net.Start()
	for _, l := range peers {
		srv := newPeerServer(l)
		n.net.Register(srv)
		n.onClose(func(context.Context) error { srv.Stop(); return nil })
		n.tasks.Go(func(context.Context) {
			if err := srv.Serve(l.Listener); err != nil && n.tasks.Context().Err() == nil && !errors.Is(err, grpc.ErrServerStopped) {
				n.fail(fmt.Errorf("serving peers on %s: %w", l.Addr(), err))
			}
		})
	}
}

func newPeerServer(l boundListener) *grpc.Server {
	opts := append(transport.ServerOptions(),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}))
	if l.tls != nil {
		opts = append(opts, grpc.Creds(credentials.NewTLS(l.tls)))
	}
	return grpc.NewServer(opts...)
}

// serveIntroductions serves peers before there is a transport. A gRPC server closes its listener, so stop binds the
// ports again.
func (p *ports) serveIntroductions(respond transport.Responder) (stop func() error) {
	var serving errgroup.Group
	var servers []*grpc.Server
	for _, l := range p.peers {
		srv := newPeerServer(l)
		transport.RegisterIntroductions(srv, respond)
		servers = append(servers, srv)
		serving.Go(func() error { return srv.Serve(l.Listener) })
	}
	return func() (err error) {
		for _, srv := range servers {
			srv.Stop()
		}
		err = serving.Wait()
		if err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			return fmt.Errorf("failed to serve peers: %w", err)
		}
		p.peers, err = p.listenPeers(p.peerLimit)
		return err
	}
}

// refusals are the peers that refuse this node at present, or are too old for it. Another node at a peer's address is
// not among them.
type refusals struct {
	mu     sync.Mutex
	byPeer map[raftid.StoreID]refusal
}

// refusal counts by how long it was repeated, because a peer that has fallen silent may have changed its mind.
type refusal struct {
	reason      error
	first, last time.Time
}

func (r *refusals) note(peer raftid.StoreID, reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	old, ok := r.byPeer[peer]
	switch {
	case reason == nil:
		delete(r.byPeer, peer)
	case !ok || old.reason.Error() != reason.Error():
		if r.byPeer == nil {
			r.byPeer = map[raftid.StoreID]refusal{}
		}
		r.byPeer[peer] = refusal{reason, time.Now(), time.Now()}
	default:
		r.byPeer[peer] = refusal{reason, old.first, time.Now()}
	}
}

// hopeless returns an error when so many of the members refuse this node that it cannot be part of a
// quorum.
func (r *refusals) hopeless(table *pdpb.Cluster, after time.Duration) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var members, count int
	var reason error
	for _, m := range table.Members {
		if !m.CanVote() {
			continue
		}
		members++
		if f, refused := r.byPeer[m.ID]; refused && f.last.Sub(f.first) >= after {
			count++
			reason = f.reason
		}
	}
	if members-count >= raftid.Quorum(members) || count == 0 {
		return nil
	}
	if errors.Is(reason, transport.ErrOldRelease) {
		return fmt.Errorf("this node cannot work with %d of %d members: %w", count, members, reason)
	}
	return fmt.Errorf("%d of %d members refuse this node: %w", count, members, reason)
}

// leavePeers lets the writes that peers have forwarded finish, and keeps further ones away.
func leavePeers(ctx context.Context, net *transport.Transport, planned bool, timeout time.Duration, log *zap.Logger) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := net.Leave(ctx, planned); err != nil {
		log.Warn("stopping before all forwarded writes have finished", zap.Error(err))
	}
}

// reportRivals adapts the agent's search for other generations to the survey.
func reportRivals(agent *peering.Agent) func(context.Context) []*doctorpb.Rival {
	return func(ctx context.Context) (list []*doctorpb.Rival) {
		for _, r := range agent.Rivals(ctx) {
			list = append(list, &doctorpb.Rival{Node: r.Node, Generation: r.Generation, Superseded: r.Superseded, AgeSeconds: time.Since(r.Seen).Seconds()})
		}
		return list
	}
}
