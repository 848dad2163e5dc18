package process

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// peerCertificate writes a self-signed certificate for 127.0.0.1. It has been valid for an hour.
func peerCertificate(c *tc.Cluster, expiry time.Time) (certFile, keyFile string) {
	t := c.T
	private := tc.Value(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: expiry,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true}
	template.Subject.Organization = []string{"peers"}
	cert := tc.Value(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))(t)
	key := tc.Value(x509.MarshalECPrivateKey(private))(t)
	return c.WriteFile("peer.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})),
		c.WriteFile("peer-key.pem", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}))
}

// securePeers makes the members of a cluster that has not started dial each other with TLS, at the given addresses.
// Clients use none.
func securePeers(c *tc.Cluster, certFile, keyFile string, listenScheme string, address func(*proc.Node) string) {
	var members []string
	for _, n := range c.Nodes {
		url := "https://" + address(n)
		members = append(members, n.Name+"="+url)
		n.Args = append(n.Args, "--listen-peer-urls="+listenScheme+"://"+n.Peer, "--initial-advertise-peer-urls="+url,
			"--peer-cert-file="+certFile, "--peer-key-file="+keyFile, "--peer-trusted-ca-file="+certFile)
	}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.Join(members, ",")
	}
}

// awaitWrites writes to every region through each of the nodes.
func awaitWrites(c *tc.Cluster, when string, nodes ...*proc.Node) {
	c.T.Helper()
	for _, n := range nodes {
		for _, key := range strings.Split("acegikm", "") {
			bounds.WithTimeout(30*time.Second).Eventually(c.T, fmt.Sprintf("writing through %s %s", n.Name, when), func(ctx context.Context) error {
				return tc.ErrOf(c.Client(n).Put(ctx, key, when))
			})
		}
	}
}

// No connection can be opened with an expired certificate, so members must keep theirs through a silence.
func TestPeersOutliveTheirCertificates(t *testing.T) {
	if !isBraid(t) {
		t.Skip("etcd does not warn")
	}
	t.Parallel() // it mostly waits
	// life is enough to start the cluster and see the warnings. pause is three times the silence after which a member is down.
	const life, pause = 10 * time.Second, 3 * time.Second
	c := tc.New(t, bounds, tc.Braid(t), 3, regionArgs...)
	expiry := time.Now().Add(life)
	certFile, keyFile := peerCertificate(c, expiry)
	securePeers(c, certFile, keyFile, "https", func(n *proc.Node) string { return n.Peer })
	c.StartAll()
	awaitWrites(c, "at first", c.Nodes...)
	doctorSays := func(want string) {
		t.Helper()
		doctor := c.Braid("doctor")
		if doctor.Wait(); !strings.Contains(doctor.Output(), want) {
			t.Errorf("the doctor does not say %q:\n%s", want, doctor.Output())
		}
	}
	const series = `braid_certificate_expiring{flag="peer-cert-file"}`
	if err := tc.CheckMetric(bounds.Context(t), c.Nodes[0].ClientURL(), series, func(v float64) bool { return v == 1 }); err != nil {
		t.Error(err)
	}
	doctorSays("expires soon")

	time.Sleep(time.Until(expiry))
	_, err := tls.Dial("tcp", c.Nodes[0].Peer, tc.Value(tc.Credentials{CertFile: certFile, KeyFile: keyFile}.TLS())(t))
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); !ok || invalid.Reason != x509.Expired {
		t.Fatalf("a handshake after the expiry: %v", err)
	}
	for i, n := range c.Nodes[:2] {
		tc.Must(t, n.Pause())
		time.Sleep(pause)
		awaitWrites(c, "while "+n.Name+" is paused", c.Nodes[1-i], c.Nodes[2])
		tc.Must(t, n.Resume())
	}
	awaitWrites(c, "after the pauses", c.Nodes...)
	doctorSays("has expired")
}

func TestPeersBehindProxiesWithoutALPN(t *testing.T) {
	t.Parallel()
	c := tc.New(t, bounds.WithTimeout(30*time.Second), tc.Braid(t), 3)
	certFile, keyFile := peerCertificate(c, time.Now().Add(time.Hour))
	config := &tls.Config{Certificates: []tls.Certificate{tc.Value(tls.LoadX509KeyPair(certFile, keyFile))(t)}}
	securePeers(c, certFile, keyFile, "http", func(n *proc.Node) string {
		l := tc.Value(tls.Listen("tcp", "127.0.0.1:0", config))(t)
		t.Cleanup(func() { tc.Must(t, l.Close()) })
		go forward(l, n.Peer)
		return l.Addr().String()
	})
	awaitWrites(c.StartAll(), "behind the proxies", c.Nodes...)
}

// forward passes a listener's connections to an address until it is closed. Their failures are the members' to handle.
func forward(l net.Listener, to string) {
	pipe := func(a, b net.Conn) {
		_, _ = io.Copy(a, b)
		_ = errors.Join(a.Close(), b.Close())
	}
	for {
		front, err := l.Accept()
		if err != nil {
			return
		}
		back, err := net.Dial("tcp", to)
		if err != nil {
			_ = front.Close()
			continue
		}
		go pipe(front, back)
		go pipe(back, front)
	}
}
