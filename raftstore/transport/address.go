package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"
	"golang.org/x/net/idna"
	"google.golang.org/grpc"
	grpcpeer "google.golang.org/grpc/peer"

	"braid/raftstore/transport/internal/hostdial"
)

// address is a parsed peer URL.
type address struct {
	url    string
	public string // the URL without a user and password
	target string // as gRPC names it
	secure bool
	tcp    *hostdial.Dialer // nil for a Unix socket or a tunnel
	// proxied reports that the environment names a proxy, which etcd would use for the URL.
	proxied bool
}

// address parses one of etcd's peer URLs and checks that it can be dialed.
func (c *Config) address(text string) (address, error) {
	u, err := url.Parse(text)
	if err != nil {
		return address{}, err
	}
	u.User = nil
	a := address{url: text, public: u.String(), secure: u.Scheme == "https" || u.Scheme == "unixs"}
	switch u.Scheme {
	case "http", "https":
		if u.Host == "" {
			return address{}, errors.New("no host")
		}
		host, port := hostAndPort(u)
		a.tcp = hostdial.New(host, port, c.LocalAddr)
		withoutZone, _, _ := strings.Cut(host, "%") // certificates have none
		a.target = "passthrough:///" + net.JoinHostPort(withoutZone, port)
		proxy, err := httpproxy.FromEnvironment().ProxyFunc()(u)
		a.proxied = err == nil && proxy != nil
	case "unix", "unixs":
		if u.Host+u.Path == "" {
			return address{}, errors.New("no path")
		}
		a.target = "unix:" + u.Host + u.Path
	default:
		return address{}, fmt.Errorf("unknown scheme %q", u.Scheme)
	}
	if a.secure && c.TLS == nil && c.Credentials == nil {
		return address{}, errors.New("no TLS configuration for peers")
	}
	return a, nil
}

// hostAndPort reads a URL as etcd's HTTP client does.
func hostAndPort(u *url.URL) (host, port string) {
	host = cmp.Or(u.Hostname(), "localhost")
	if ascii, err := idna.Lookup.ToASCII(host); err == nil { // it refuses IPv6 addresses and underscores
		host = ascii
	}
	if u.Scheme == "https" {
		return host, cmp.Or(u.Port(), "443")
	}
	return host, cmp.Or(u.Port(), "80")
}

func (a address) dialTCP(ctx context.Context, _ string) (net.Conn, error) {
	conn, err := a.tcp.Dial(ctx)
	if err != nil && a.proxied {
		err = fmt.Errorf("%w (members ignore HTTP_PROXY and HTTPS_PROXY)", err)
	}
	return conn, err
}

// confirm remembers where a stream has passed the handshake.
func (a address) confirm(s grpc.ClientStream) {
	server, ok := grpcpeer.FromContext(s.Context())
	if !ok || a.tcp == nil {
		return
	}
	if remote, ok := server.Addr.(*net.TCPAddr); ok {
		a.tcp.Confirm(remote)
	}
}

// notGRPC are parts of gRPC's errors for a server that speaks another protocol. Those errors have no types.
var notGRPC = []string{"frame too large", "no application protocol", "missing selected ALPN", "unexpected HTTP status code"}

// explainProtocol names the likely cause if a peer's URL does not lead to a gRPC server.
func explainProtocol(err error) error {
	for _, symptom := range notGRPC {
		if err != nil && strings.Contains(err.Error(), symptom) {
			return fmt.Errorf("%w (the peer URL leads to an HTTP proxy or to etcd; members speak gRPC, so a proxy between them must forward TCP)", err)
		}
	}
	return err
}
