package fault

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"braid/cmd/tests/proc"
)

// resetFor is how long the victim of ExpireCertificate refuses connections, so that each of them is reset.
const resetFor = 2 * time.Second

// ExpireCertificate gives a node a peer certificate that has expired, and resets its connections, which would outlast that.
var ExpireCertificate = Fault{Need: NeedsAuthority, inject: expireCertificate}

func expireCertificate(ctx context.Context, r *Runner, v Victims) error {
	node := r.Cluster.Nodes[v.Node]
	if err := r.Authority.issue(node, time.Now().Add(-time.Minute)); err != nil {
		return err
	}
	r.SetLinks(Around, v, Refused)
	err := proc.Wait(ctx, resetFor)
	r.Mesh.Heal()
	return errors.Join(err, r.hold(ctx, r.Down-resetFor), r.Authority.issue(node, time.Now().Add(time.Hour)))
}

// Authority signs the peers' certificates. All share its key, so that replacing one file renews a node's.
type Authority struct {
	key         *ecdsa.PrivateKey
	certificate *x509.Certificate
}

// SecurePeers makes the nodes of a cluster that has not started require TLS of each other.
func SecurePeers(c *proc.Cluster, dir string) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	a := &Authority{key, &x509.Certificate{
		Subject: pkix.Name{CommonName: "peers"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true,
	}}
	encodedKey, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	caFile, keyFile := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "key.pem")
	errs := []error{a.write(caFile, a.certificate), os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encodedKey}), 0o600)}
	for _, n := range c.Nodes {
		n.InitialCluster = strings.ReplaceAll(n.InitialCluster, "http://", "https://")
		n.Args = append([]string{
			"--listen-peer-urls=https://" + n.Peer, "--initial-advertise-peer-urls=https://" + n.Peer, "--peer-client-cert-auth",
			"--peer-cert-file=" + certificateFile(n), "--peer-key-file=" + keyFile, "--peer-trusted-ca-file=" + caFile,
		}, n.Args...)
		errs = append(errs, a.issue(n, a.certificate.NotAfter))
	}
	return a, errors.Join(errs...)
}

func certificateFile(n *proc.Node) string { return filepath.Join(n.Dir, "peer.pem") }

// issue writes a node's certificate. Both systems read it at each handshake.
func (a *Authority) issue(n *proc.Node, expiry time.Time) error {
	address, err := netip.ParseAddrPort(n.Peer)
	if err != nil {
		return err
	}
	return a.write(certificateFile(n), &x509.Certificate{
		Subject: pkix.Name{CommonName: n.Name}, NotAfter: expiry, IPAddresses: []net.IP{address.Addr().AsSlice()},
	})
}

func (a *Authority) write(path string, template *x509.Certificate) error {
	der, err := x509.CreateCertificate(rand.Reader, template, a.certificate, a.key.Public(), a.key)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
}
