package node

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"braid/cmd/internal/base/config"
)

func TestExpiredAutoTLSCertificatesRaiseNothing(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2, func(c *config.Config) {
		c.PeerAutoTLS = true
		for _, urls := range []types.URLs{c.ListenPeerURLs, c.InitialCluster["n0"], c.InitialCluster["n1"]} {
			urls[0].Scheme = "https"
		}
	})
	public, private, err := ed25519.GenerateKey(rand.Reader)
	c.noError(err)
	template := &x509.Certificate{NotBefore: time.Now().AddDate(-1, 0, -1), NotAfter: time.Now().AddDate(0, 0, -1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	c.noError(err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	c.noError(err)
	for _, n := range c.nodes {
		c.noError(errors.Join(
			os.WriteFile(n.cfg.PeerTLS.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
			os.WriteFile(n.cfg.PeerTLS.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600)))
	}
	c.start(c.nodes...)
	n := c.nodes[0]
	n.putApplied("k", "the peers have connected")
	if strings.Contains(n.probePage("/metrics").Body.String(), "braid_certificate_expir") {
		t.Error("certificates that nobody verifies are checked for their expiry")
	}
}
