package membership

import (
	"crypto/x509"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// enableTLS makes nodes created from now on require certificates from clients and peers.
func (c *cluster) enableTLS() {
	info, err := transport.SelfCert(zap.NewNop(), filepath.Join(c.dir, "tls"), []string{"127.0.0.1:0"}, 1, x509.ExtKeyUsageClientAuth)
	must(c.t, err)
	c.tls = &transport.TLSInfo{CertFile: info.CertFile, KeyFile: info.KeyFile, TrustedCAFile: info.CertFile}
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
