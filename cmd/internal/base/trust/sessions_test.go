package trust

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// closeRecorder is a connection that only notes its end.
type closeRecorder struct {
	net.Conn
	closed atomic.Bool
}

func (c *closeRecorder) RemoteAddr() net.Addr { return &net.TCPAddr{} }

func (c *closeRecorder) Close() error {
	c.closed.Store(true)
	return nil
}

func TestChangedCAFileClosesOnlyItsClients(t *testing.T) {
	type list = []*testCertificate
	server := newIdentity(t, "server", 1)
	root, other := certify(t, "root", day, nil), certify(t, "other", day, nil)
	middle := certify(t, "middle", day, root)
	leaf, expired := certify(t, "leaf", day, middle), certify(t, "leaf", -day, middle)
	for name, c := range map[string]struct {
		presented, after list // the file had the root and the intermediate
		peer, closed     bool
		briefly          bool // the old content returns after one check
	}{
		"removed":                    {presented: list{leaf, middle}, after: list{other}, closed: true},
		"removed, for a peer":        {presented: list{leaf, middle}, after: list{other}, peer: true},
		"removed for a moment":       {presented: list{leaf, middle}, after: list{other}, briefly: true},
		"another is added":           {presented: list{leaf, middle}, after: list{other, root}},
		"renewed":                    {presented: list{leaf, middle}, after: list{certify(t, "root", 9*day, nil)}},
		"expired since":              {presented: list{expired, middle}, after: list{root}},
		"unreadable":                 {presented: list{leaf, middle}},
		"needed intermediate":        {presented: list{leaf}, after: list{root}, closed: true},
		"root above an intermediate": {presented: list{leaf}, after: list{middle}},
		"unrelated CA presented":     {presented: list{leaf, other}, after: list{other}, closed: true},
	} {
		info := server.info
		info.TrustedCAFile, _ = writeCertificates(t, list{root, middle})
		changed, _ := writeCertificates(t, c.after)
		original, _ := writeCertificates(t, list{root, middle})
		synctest.Test(t, func(t *testing.T) {
			config, err := NewFiles(nil).ListenForClients(info, nil)
			if c.peer {
				info.CRLFile = filepath.Join(t.TempDir(), "crl") // so that the connection is checked at all
				must(t, os.WriteFile(info.CRLFile, revoke(t, server, 9), 0o600))
				config, err = NewFiles(nil).ListenForPeers(info)
			}
			must(t, err)
			conn := &closeRecorder{}
			own, err := config.GetConfigForClient(&tls.ClientHelloInfo{Conn: conn})
			must(t, err)
			var chain []*x509.Certificate
			for _, cert := range c.presented {
				chain = append(chain, cert.Certificate)
			}
			must(t, own.VerifyConnection(tls.ConnectionState{PeerCertificates: chain}))
			must(t, os.Rename(changed, info.TrustedCAFile))
			time.Sleep(recheckEvery * 3 / 2)
			if c.briefly {
				must(t, os.Rename(original, info.TrustedCAFile))
			}
			time.Sleep(3 * recheckEvery)
			if conn.closed.Load() != c.closed {
				t.Errorf("%s: closed is %t", name, !c.closed)
			}
			runtime.KeepAlive(own)
		})
	}
}

func TestRevocationClosesDialledConnections(t *testing.T) {
	self, a, b := newIdentity(t, "self", 1), newIdentity(t, "a", 2), newIdentity(t, "b", 3)
	info := self.info
	info.CRLFile = filepath.Join(t.TempDir(), "crl")
	must(t, os.WriteFile(info.TrustedCAFile, slices.Concat(a.certPEM, b.certPEM), 0o600))
	must(t, os.WriteFile(info.CRLFile, revoke(t, a, 9), 0o600))
	creds, err := NewFiles(nil).PeerCredentials(info)
	must(t, err)
	dial := func(id identity) (net.Conn, error) {
		server := serve(t, &tls.Config{Certificates: []tls.Certificate{id.Certificate}})
		raw, err := net.Dial("tcp", server.Listener.Addr().String())
		must(t, err)
		t.Cleanup(func() { raw.Close() })
		conn, _, err := creds.ClientHandshake(t.Context(), "127.0.0.1:1", raw)
		return conn, err
	}
	kept, err := dial(b) // first, so that it is checked first
	must(t, err)
	revoked, err := dial(a)
	must(t, err)
	runtime.GC() // the sessions must live as long as their connections
	must(t, os.WriteFile(info.CRLFile, revoke(t, a, 2), 0o600))
	must(t, revoked.SetReadDeadline(time.Now().Add(time.Minute)))
	if _, err := revoked.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("a read from the revoked member returned %v", err)
	}
	_, err = kept.Write([]byte("G"))
	must(t, err)

	must(t, os.Remove(info.CRLFile)) // the last list still counts
	_, errA := dial(a)
	_, errB := dial(b)
	if errA == nil || errB != nil {
		t.Errorf("dialling the revoked member: %v; the other: %v", errA, errB)
	}
}
