//go:build linux

package testcluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// KeyPair returns a self-signed certificate for 127.0.0.1 and its key, as PEM. etcd's SelfCert uses P-521, whose
// handshakes are slow enough to time out on a busy machine.
func KeyPair(t *testing.T, organization, user string) (cert, key []byte) {
	private := Value(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true}
	template.Subject.Organization, template.Subject.CommonName = []string{organization}, user
	cert = Value(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))(t)
	key = Value(x509.MarshalECPrivateKey(private))(t)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key})
}

// RequireTLS gives a cluster that has not started one certificate for its members and clients, which names a user
// unless that is empty. A later call replaces the certificate's files.
func (c *Cluster) RequireTLS(user string) {
	cert, key := KeyPair(c.T, c.Dir, user)
	certFile, keyFile := c.WriteFile("cert.pem", cert), c.WriteFile("key.pem", key)
	if c.TLS != nil {
		return
	}
	c.TLS = &transport.TLSInfo{CertFile: certFile, KeyFile: keyFile, TrustedCAFile: certFile}
	var flags []string
	for _, side := range []string{"--", "--peer-"} {
		flags = append(flags, side+"cert-file="+certFile, side+"key-file="+keyFile, side+"trusted-ca-file="+certFile, side+"client-cert-auth")
	}
	c.Args = append(c.Args, flags...)
	for _, n := range c.Nodes {
		n.TLS, n.Args = true, append(n.Args, flags...)
	}
	c.SetInitialCluster()
}

// CertFlags returns the flags with which a client presents and trusts the certificate. Their names follow a prefix.
func (c *Cluster) CertFlags(prefix string) []string {
	if c.TLS == nil {
		return nil
	}
	return []string{prefix + "cacert=" + c.TLS.TrustedCAFile, prefix + "cert=" + c.TLS.CertFile, prefix + "key=" + c.TLS.KeyFile}
}

// AddUser adds a user, with a role of the same name that may read and write a span.
func (c *Cluster) AddUser(name, password string, keys Span) {
	c.T.Helper()
	client, ctx := c.KV(), c.Bounds.Context(c.T)
	Must(c.T, ErrOf(client.UserAdd(ctx, name, password)))
	Must(c.T, ErrOf(client.RoleAdd(ctx, name)))
	Must(c.T, ErrOf(client.UserGrantRole(ctx, name, name)))
	Must(c.T, ErrOf(client.RoleGrantPermission(ctx, name, keys.Start, keys.End, clientv3.PermissionType(clientv3.PermReadWrite))))
}

// EnableAuth adds root and enables authentication. Clients and commands stay anonymous until LogIn.
func (c *Cluster) EnableAuth(rootPassword string) {
	c.T.Helper()
	client, ctx := c.KV(), c.Bounds.Context(c.T)
	Must(c.T, ErrOf(client.UserAdd(ctx, "root", rootPassword)))
	Must(c.T, ErrOf(client.UserGrantRole(ctx, "root", "root")))
	Must(c.T, ErrOf(client.AuthEnable(ctx)))
}

// LogIn sets the user of later commands and clients, including the shared ones.
func (c *Cluster) LogIn(user, password string) {
	c.Config.Username, c.Config.Password = user, password
	clear(c.clients)
}
