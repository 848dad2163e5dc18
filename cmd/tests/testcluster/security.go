//go:build linux

package testcluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// KeyPair returns a self-signed certificate for 127.0.0.1 and localhost, and its key, as PEM. etcd's SelfCert uses
// P-521, whose handshakes are slow enough to time out on a busy machine.
func KeyPair(t *testing.T, organization, user string) (cert, key []byte) {
	cert, key, err := newKeyPair(organization, user, nil)
	Must(t, err)
	return cert, key
}

func newKeyPair(organization, user string, others []net.IP) (cert, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: append(others, net.IPv4(127, 0, 0, 1)), IsCA: true, BasicConstraintsValid: true}
	template.DNSNames = []string{"localhost"}
	template.Subject.Organization, template.Subject.CommonName = []string{organization}, user
	cert, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return nil, nil, err
	}
	key, err = x509.MarshalECPrivateKey(private)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: key}), err
}

// WriteCertificate writes a KeyPair into a directory. It is also valid for the addresses of some nodes.
func WriteCertificate(dir, user string, nodes ...*proc.Node) (Credentials, error) {
	var addresses []net.IP
	for _, n := range nodes {
		for _, address := range []string{n.Client, n.Peer} {
			if parsed, err := netip.ParseAddrPort(address); err == nil && !parsed.Addr().IsLoopback() {
				addresses = append(addresses, parsed.Addr().AsSlice())
			}
		}
	}
	cert, key, err := newKeyPair(dir, user, addresses)
	if err != nil {
		return Credentials{}, err
	}
	c := Credentials{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem")}
	return c, errors.Join(os.WriteFile(c.CertFile, cert, 0o600), os.WriteFile(c.KeyFile, key, 0o600))
}

// RequireTLS gives a cluster that has not started one certificate for its members and clients, which names a user
// unless that is empty. A later call replaces the certificate's files.
func (c *Cluster) RequireTLS(user string) {
	files := Value(WriteCertificate(c.Dir, user, c.Nodes...))(c.T)
	if c.TLS != nil {
		return
	}
	c.TLS = files.tlsInfo()
	flags := files.ServerFlags()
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
	Must(c.T, addUser(c.Bounds.Context(c.T), c.KV(), name, password, keys))
}

func addUser(ctx context.Context, auth clientv3.Auth, name, password string, keys Span) error {
	return errors.Join(
		ErrOf(auth.UserAdd(ctx, name, password)),
		ErrOf(auth.RoleAdd(ctx, name)),
		ErrOf(auth.UserGrantRole(ctx, name, name)),
		ErrOf(auth.RoleGrantPermission(ctx, name, keys.Start, keys.End, clientv3.PermissionType(clientv3.PermReadWrite))))
}

// EnableAuth adds root and enables authentication. Clients and commands stay anonymous until LogIn.
func (c *Cluster) EnableAuth(rootPassword string) {
	c.T.Helper()
	Must(c.T, enableAuth(c.Bounds.Context(c.T), c.KV(), rootPassword))
}

func enableAuth(ctx context.Context, auth clientv3.Auth, rootPassword string) error {
	return errors.Join(
		ErrOf(auth.UserAdd(ctx, "root", rootPassword)),
		ErrOf(auth.UserGrantRole(ctx, "root", "root")),
		ErrOf(auth.AuthEnable(ctx)))
}

// Credentials returns those of new clients.
func (c *Cluster) Credentials() Credentials {
	as := Credentials{User: c.Config.Username, Password: c.Config.Password}
	if c.TLS != nil {
		as.CertFile, as.KeyFile = c.TLS.CertFile, c.TLS.KeyFile
	}
	return as
}

// LogIn sets the user of later commands and clients, including the shared ones.
func (c *Cluster) LogIn(user, password string) {
	c.Config.Username, c.Config.Password = user, password
	clear(c.clients)
}
