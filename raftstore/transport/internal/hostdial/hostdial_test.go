package hostdial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type fakeConn struct {
	net.Conn
	remote netip.AddrPort
}

// fakeConnect drops the packets to IPv6 addresses, and accepts all others.
func fakeConnect(ctx context.Context, _, address string) (net.Conn, error) {
	remote := netip.MustParseAddrPort(address)
	if remote.Addr().Is6() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return fakeConn{remote: remote}, nil
}

func TestDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow, otherNode = 5 * time.Second, "127.0.0.9"
		d := &Dialer{host: "peer", port: "1", connect: fakeConnect}
		for _, step := range []struct {
			name    string
			delay   time.Duration
			records string // empty: the lookup fails
			want    string // empty: an error
			took    time.Duration
		}{
			{"nothing is known", 0, "", "", 0},
			{"IPv6 is broken", 0, "::1 127.0.0.1", "127.0.0.1", attemptDelay},
			{"what worked comes first", 0, "::1 127.0.0.1", "127.0.0.1", 0},
			{"DNS is down", 0, "", "127.0.0.1", 0},
			{"DNS is silent", slow, "", "127.0.0.1", lookupPatience},
			{"DNS is wrong", 0, otherNode, otherNode, 0},
			{"and then down", 0, "", "127.0.0.1", 0},
			{"the peer moves while DNS is slow", slow, "127.0.0.2", "127.0.0.1", lookupPatience},
			{"the late response counts", slow, "127.0.0.2", "127.0.0.2", lookupPatience},
		} {
			d.resolve = func(context.Context, string) ([]string, error) {
				time.Sleep(step.delay)
				if step.records == "" {
					return nil, errors.New("no response")
				}
				return strings.Fields(step.records), nil
			}
			began, got := time.Now(), ""
			conn, err := d.Dial(t.Context())
			if err == nil {
				remote := conn.(fakeConn).remote
				got = remote.Addr().String()
				if got != otherNode {
					d.Confirm(net.TCPAddrFromAddrPort(remote))
				}
			}
			if took := time.Since(began); got != step.want || took != step.took {
				t.Errorf("%s: reached %q after %v (%v); want %q after %v", step.name, got, took, err, step.want, step.took)
			}
			time.Sleep(lookupTimeout)
			synctest.Wait()
		}
	})
}
