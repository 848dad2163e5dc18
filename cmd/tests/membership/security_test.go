package membership

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// enableTLS makes nodes created from now on require certificates from clients and peers. etcd's
// SelfCert uses P-521, whose handshakes are slow enough to time out on a busy machine.
func (c *cluster) enableTLS() {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(c.t, err)
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(c.dir, name)
		must(c.t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true}
	template.Subject.Organization = []string{"test"}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(c.t, err)
	private, err := x509.MarshalECPrivateKey(key)
	must(c.t, err)
	info := &transport.TLSInfo{CertFile: write("cert.pem", "CERTIFICATE", cert), KeyFile: write("key.pem", "EC PRIVATE KEY", private)}
	info.TrustedCAFile, c.tls = info.CertFile, info
	for _, side := range []string{"--", "--peer-"} {
		c.args = append(c.args, side+"cert-file="+info.CertFile, side+"key-file="+info.KeyFile, side+"trusted-ca-file="+info.CertFile, side+"client-cert-auth")
	}
}

// asReader is the flag of a user who may only read the keys below a/.
const asReader = "--user=reader:password"

func (c *cluster) enableAuth() {
	c.ctl("user", "add", "root:"+rootPassword)
	c.ctl("role", "add", "root")
	c.ctl("user", "grant-role", "root", "root")
	c.ctl("user", "add", "reader:password")
	c.ctl("role", "add", "reader")
	c.ctl("role", "grant-permission", "reader", "read", "a/", "--prefix")
	c.ctl("user", "grant-role", "reader", "reader")
	c.ctl("auth", "enable")
	c.auth = true
}

// checkPermissions checks that the reader may read, and neither write nor change the cluster.
func (c *cluster) checkPermissions() {
	c.t.Helper()
	c.ctl("get", "a/", asReader)
	denied := refused(c.t, "permission denied")
	denied(c.tryCtl("put", "a/", "v", asReader))
	denied(c.tryCtl("member", "remove", c.id(c.voters[0]), asReader))
	denied(c.tryBraid("store", "drain", c.voters[0].Name, asReader))
}
