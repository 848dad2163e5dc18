package listeners

import (
	"context"
	"crypto/x509"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// brokenDNS fails each lookup after a delay.
type brokenDNS struct {
	delay    time.Duration
	notFound bool
}

func (d brokenDNS) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	return d.LookupHost(ctx, addr)
}

func (d brokenDNS) LookupHost(context.Context, string) ([]string, error) {
	time.Sleep(d.delay)
	return nil, &net.DNSError{IsNotFound: d.notFound}
}

func TestOnlyKnownOriginsPassWithoutDNS(t *testing.T) {
	for _, name := range []string{"a.peers.test", "*.peers.test"} {
		synctest.Test(t, func(t *testing.T) {
			working, down, silent := fakeDNS{"127.0.0.1": {"a.peers.test."}}, brokenDNS{}, brokenDNS{delay: 10 * time.Second}
			var o origins
			for i, step := range []struct {
				dns          resolver
				cert, remote string
				passes       bool
			}{
				{down, "a", "127.0.0.1:1", false},
				{working, "a", "127.0.0.1:1", true},
				{down, "a", "127.0.0.1:2", true},
				{silent, "a", "127.0.0.1:3", true},
				{silent, "b", "127.0.0.1:1", false},
				{silent, "a", "127.0.0.2:1", false},
				{brokenDNS{notFound: true}, "a", "127.0.0.1:1", false},
				{down, "a", "127.0.0.1:1", false},
			} {
				o.dns = step.dns
				began := time.Now()
				err := o.check(t.Context(), &x509.Certificate{Raw: []byte(step.cert), DNSNames: []string{name}}, step.remote)
				if took := time.Since(began); (err == nil) != step.passes || step.passes && took > lookupPatience {
					t.Errorf("%s, step %d: %v after %v", name, i, err, took)
				}
				time.Sleep(lookupTimeout)
				synctest.Wait()
			}
		})
	}
}
