// Package hostdial connects to a host also while DNS fails.
//
// etcd keeps its peer connections through a pause of a few seconds, and so needs no lookup afterwards. The transport
// replaces silent connections, so it has to remember where they led.
package hostdial

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// lookupPatience is how long a lookup may delay a connection if addresses are known: a quarter of the shortest
	// silence after which a store counts as down.
	lookupPatience = 250 * time.Millisecond
	// lookupTimeout allows for resolv.conf's default of two attempts of 5 s at each of three servers.
	lookupTimeout = 30 * time.Second
	// attemptDelay is the head start of each address over the next (RFC 8305, section 5).
	attemptDelay = 250 * time.Millisecond
)

// Dialer connects to one host and port over TCP. It is safe for concurrent use.
type Dialer struct {
	host, port string
	resolve    func(ctx context.Context, host string) ([]string, error)
	connect    func(ctx context.Context, network, address string) (net.Conn, error)
	lookups    singleflight.Group

	mu       sync.Mutex
	resolved []string // by the last lookup that succeeded
	failure  error    // of the last lookup
	worked   string   // see Confirm
}

// New returns a dialer for a name or an IP address. It connects from local, unless that is zero.
func New(host, port string, local netip.Addr) *Dialer {
	// The system's keep-alive times apply, as with gRPC's own dialer.
	tcp := &net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: -1, Interval: -1, Count: -1}}
	if local.IsValid() {
		tcp.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(local, 0))
	}
	return &Dialer{host: host, port: port, resolve: net.DefaultResolver.LookupHost, connect: tcp.DialContext}
}

// Confirm records that the intended peer has responded at the remote address of a connection.
func (d *Dialer) Confirm(remote *net.TCPAddr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.worked = remote.AddrPort().Addr().Unmap().String()
}

// Dial looks the host up and connects. If the lookup fails or is slow, it uses the addresses that it knows. The
// caller must check who responds.
func (d *Dialer) Dial(ctx context.Context) (net.Conn, error) {
	var patience <-chan time.Time
	if known, _ := d.addresses(); len(known) > 0 {
		patience = time.After(lookupPatience)
	}
	select {
	case <-d.lookups.DoChan("", func() (any, error) { return nil, d.lookup() }):
	case <-patience:
	case <-ctx.Done():
		return nil, &net.DNSError{Name: d.host, Err: "no response", IsTimeout: true, UnwrapErr: ctx.Err()}
	}
	ips, lookupErr := d.addresses()
	if len(ips) == 0 {
		return nil, lookupErr
	}
	conn, err := d.connectAny(ctx, ips)
	if err != nil && lookupErr != nil {
		err = fmt.Errorf("%w; at the last known address: %w", lookupErr, err)
	}
	return conn, err
}

// lookup outlasts the Dial that began it, so that the response of a slow resolver serves the next one.
func (d *Dialer) lookup() error {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	ips, err := d.resolve(ctx, d.host)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failure = err
	if err == nil {
		d.resolved = ips
	}
	return err
}

// addresses returns the addresses to try, and the error of the last lookup. The one that worked comes first, unless
// a working resolver no longer lists it.
func (d *Dialer) addresses() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.worked == "" || d.failure == nil && !slices.Contains(d.resolved, d.worked) {
		return d.resolved, d.failure
	}
	others := slices.DeleteFunc(slices.Clone(d.resolved), func(ip string) bool { return ip == d.worked })
	return slices.Insert(others, 0, d.worked), d.failure
}

// connectAny returns the first connection that opens, or the first error. An address that drops packets must not
// use up the time of the others.
func (d *Dialer) connectAny(ctx context.Context, ips []string) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		conn net.Conn
		err  error
	}
	finished := make(chan attempt)
	for running := 0; running > 0 || len(ips) > 0; {
		var next <-chan time.Time
		if len(ips) > 0 {
			address := net.JoinHostPort(ips[0], d.port)
			go func() {
				c, err := d.connect(ctx, "tcp", address)
				finished <- attempt{c, err}
			}()
			ips = ips[1:]
			running++
			next = time.After(attemptDelay)
		}
		select {
		case <-next:
		case a := <-finished:
			running--
			switch {
			case a.err != nil:
				err = cmp.Or(err, a.err)
			case conn != nil:
				_ = a.conn.Close() // nothing was written
			default:
				conn = a.conn
				ips = nil
				cancel()
			}
		}
	}
	if conn == nil {
		return nil, err
	}
	return conn, nil
}
