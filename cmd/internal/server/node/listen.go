package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/listeners"
	"braid/gateway"
	"braid/mvcc/engine"
)

// boundListener is a listener and, where it speaks TLS, the configuration for it.
type boundListener struct {
	net.Listener
	tls *tls.Config
}

// ports are a node's listening sockets.
type ports struct {
	cfg            *config.Config
	limits         *listeners.Limits // nil derives them from the limit of open files
	clients        []clientPort
	peers, metrics []boundListener
	opened         []net.Listener
	peerLimit      *listeners.Limit
}

// open binds the listeners for clients, peers and metrics. close must follow, even after an error.
func (p *ports) open(registry prometheus.Registerer) error {
	files, err := listeners.OpenFilesMax()
	if err != nil {
		return err
	}
	limits, err := listeners.NewLimits(files, engine.OpenFilesMax(), p.cfg.Log())
	if err != nil {
		return err
	}
	if p.limits != nil {
		limits = *p.limits
	}
	limits.Register(registry)
	if p.clients, err = p.listenClients(limits.Clients); err != nil {
		return err
	}
	p.peerLimit = limits.Peers
	if p.peers, err = p.listenPeers(limits.Peers); err != nil {
		return err
	}
	p.metrics, err = p.listenMetrics(limits.Metrics)
	return err
}

func (p *ports) close(context.Context) error {
	for _, l := range slices.Backward(p.opened) {
		_ = l.Close() // closed by its server already, if that was started
	}
	return nil
}

// listen binds a URL. The handshake is left to whoever serves the listener.
func (p *ports) listen(u url.URL, info *etcdtransport.TLSInfo, limit *listeners.Limit) (b boundListener, err error) {
	if b.Listener, err = p.bind(u, limit); err != nil || !config.Secure(u) {
		return b, err
	}
	b.tls, err = p.serverTLS(u, info)
	return b, err
}

// bind opens a URL's socket, which lives as long as the node.
func (p *ports) bind(u url.URL, limit *listeners.Limit) (net.Listener, error) {
	l, err := etcdtransport.NewListenerWithOpts(config.Address(u), plainScheme(u.Scheme), etcdtransport.WithSocketOpts(&p.cfg.SocketOpts))
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", u.String(), err)
	}
	p.opened = append(p.opened, l)
	return limit.Apply(l), nil
}

// serverTLS is the configuration for a URL with TLS.
func (p *ports) serverTLS(u url.URL, info *etcdtransport.TLSInfo) (*tls.Config, error) {
	if info.Empty() {
		return nil, fmt.Errorf("cannot listen on %s: no certificate is configured", u.String())
	}
	c, err := p.cfg.ServerTLS(info)
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", u.String(), err)
	}
	return c, nil
}

func plainScheme(scheme string) string {
	switch scheme {
	case "unix", "unixs":
		return "unix"
	}
	return "http"
}

func (p *ports) listenAll(urls []url.URL, info *etcdtransport.TLSInfo, limit *listeners.Limit) ([]boundListener, error) {
	var ls []boundListener
	for _, u := range urls {
		l, err := p.listen(u, info, limit)
		if err != nil {
			return nil, err
		}
		ls = append(ls, l)
	}
	return ls, nil
}

// clientPort is a listener for clients.
type clientPort struct {
	net.Listener
	port gateway.Port
}

// listenClients binds the clients' listeners, one for each address: an address that is given with
// and without TLS takes both.
func (p *ports) listenClients(limit *listeners.Limit) ([]clientPort, error) {
	var ports []clientPort
	at := map[string]int{} // in ports, by address
	for i, u := range slices.Concat(p.cfg.ListenClientURLs, p.cfg.ListenClientHTTPURLs) {
		k, bound := at[config.Address(u)]
		if !bound {
			l, err := p.bind(u, limit)
			if err != nil {
				return nil, err
			}
			onlyHTTP := i >= len(p.cfg.ListenClientURLs)
			k = len(ports)
			ports = append(ports, clientPort{l, gateway.Port{
				OnlyHTTP: onlyHTTP, OnlyGRPC: !onlyHTTP && len(p.cfg.ListenClientHTTPURLs) > 0,
			}})
			if _, port, err := net.SplitHostPort(u.Host); err != nil || port != "0" {
				at[config.Address(u)] = k // port 0 is another one each time
			}
		}
		if !config.Secure(u) {
			ports[k].port.Plain = true
			continue
		}
		var err error
		if ports[k].port.TLS, err = p.serverTLS(u, &p.cfg.ClientTLS); err != nil {
			return nil, err
		}
	}
	return ports, nil
}

// listenPeers binds the peers' listeners. On TCP their handshakes are done below
// gRPC, by a listener that compares the addresses in a peer's certificate with where the peer calls from, unless
// --peer-skip-client-san-verification, and refuses revoked certificates.
func (p *ports) listenPeers(limit *listeners.Limit) ([]boundListener, error) {
	var ls []boundListener
	for _, u := range p.cfg.ListenPeerURLs {
		if u.Scheme != "https" || p.cfg.PeerTLS.Empty() {
			l, err := p.listen(u, &p.cfg.PeerTLS, limit)
			if err != nil {
				return nil, err
			}
			ls = append(ls, l)
			continue
		}
		l, err := p.bind(u, limit)
		if err != nil {
			return nil, err
		}
		if l, err = listeners.PeerTLS(l, &p.cfg.PeerTLS, p.cfg.TLSFiles()); err != nil {
			return nil, fmt.Errorf("cannot listen on %s: %w", u.String(), err)
		}
		p.opened = append(p.opened, l)
		ls = append(ls, boundListener{Listener: l})
	}
	return ls, nil
}

// listenMetrics binds the pages' own listeners, whose handshakes are done below HTTP.
func (p *ports) listenMetrics(limit *listeners.Limit) ([]boundListener, error) {
	ls, err := p.listenAll(p.cfg.ListenMetricsURLs, &p.cfg.ClientTLS, limit)
	for i := range ls {
		if ls[i].tls != nil {
			ls[i].Listener = tls.NewListener(ls[i].Listener, ls[i].tls)
		}
	}
	return ls, err
}

// keepaliveOptions are gRPC's for client connections, as etcd sets them.
func keepaliveOptions(cfg *config.Config) []grpc.ServerOption {
	var opts []grpc.ServerOption
	switch {
	case len(cfg.ListenClientHTTPURLs) == 0 && slices.ContainsFunc(cfg.ListenClientURLs, config.Secure):
		// etcd serves gRPC on a TLS port that it shares with HTTP through net/http, which accepts any pings. gRPC would take zero for five minutes.
		opts = append(opts, grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Nanosecond, PermitWithoutStream: true}))
	case cfg.GRPCKeepAliveMinTime > 0:
		opts = append(opts, grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: cfg.GRPCKeepAliveMinTime}))
	}
	if cfg.GRPCKeepAliveInterval > 0 && cfg.GRPCKeepAliveTimeout > 0 {
		opts = append(opts, grpc.KeepaliveParams(keepalive.ServerParameters{Time: cfg.GRPCKeepAliveInterval, Timeout: cfg.GRPCKeepAliveTimeout}))
	}
	return opts
}

func urlStrings(urls []url.URL) []string {
	s := make([]string, len(urls))
	for i := range urls {
		s[i] = urls[i].String()
	}
	return s
}
