package standby

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"braid/cmd/tests/randomhistory"
)

// certificates is one self-signed certificate for a cluster's members and clients.
type certificates struct {
	cert, key string
	config    *tls.Config
}

// requireTLS makes a cluster that has not started require a certificate with the given user name.
func (c *cluster) requireTLS(user string) {
	c.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(c.t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true}
	template.Subject.Organization, template.Subject.CommonName = []string{c.dir}, user
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(c.t, err)
	private, err := x509.MarshalECPrivateKey(key)
	must(c.t, err)
	c.certs = &certificates{
		cert: c.file("cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})),
		key:  c.file("key.pem", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private})),
	}
	c.certs.config, err = transport.TLSInfo{CertFile: c.certs.cert, KeyFile: c.certs.key, TrustedCAFile: c.certs.cert}.ClientConfig()
	must(c.t, err)
	for _, n := range c.Nodes {
		n.TLS, n.InitialCluster = true, strings.ReplaceAll(n.InitialCluster, "http://", "https://")
		for _, side := range []string{"--", "--peer-"} {
			n.Args = append(n.Args, side+"cert-file="+c.certs.cert, side+"key-file="+c.certs.key, side+"trusted-ca-file="+c.certs.cert, side+"client-cert-auth")
		}
	}
}

func (c *cluster) file(name string, content []byte) string {
	path := filepath.Join(c.dir, name)
	must(c.t, os.WriteFile(path, content, 0o600))
	return path
}

// TestTLS moves between clusters with different authorities. The standby logs in by certificate or by password.
func TestTLS(t *testing.T) {
	forSources(t, []program{etcd}, func(t *testing.T, p program) {
		for _, user := range []string{"root", "nobody"} {
			source := newCluster(t, "source", p, 1)
			source.requireTLS(user)
			source.start(source.Nodes...)
			g := source.history()
			g.NoLarge, g.NoAuthSwitch = true, true
			must(t, g.Run(t.Context(), *steps))

			flags := []string{"--standby-cacert=" + source.certs.cert, "--standby-cert=" + source.certs.cert, "--standby-key=" + source.certs.key, "--standby-user="}
			if user != "root" {
				flags[3] = "--standby-user=root"
				flags = append(flags, "--standby-password-file="+source.file("password", []byte(randomhistory.RootPassword+"\n")))
			}
			s := newStandby(source, 1, flags...)
			s.requireTLS("nobody")
			s.load()
			g.CompactLimit = s.compactLimit()
			must(t, g.Run(t.Context(), *steps))
			must(t, g.Settle(bounded(t)))
			want := source.record()
			s.checkEqual(want)
			s.promoteNow().succeeds()
			s.checkEqual(want)
			s.checkPromoted()
			s.checkLogsLack(randomhistory.RootPassword)
			must(t, s.Kill())
			must(t, source.Kill())
		}
	})
}

// TestWrongCredentials corrects a standby's flags one by one. The status must name each mistake.
func TestWrongCredentials(t *testing.T) {
	inShort(t)
	source := newCluster(t, "source", etcd, 1)
	source.requireTLS("nobody")
	source.start(source.Nodes...)
	source.enableAuth()
	must(t, errOf(source.kv().UserAdd(bounded(t), "guest", "guest-password")))
	source.put("a", "")

	s := newStandby(source, 1)
	s.dropFlags()
	n := s.Nodes[0]
	base := append(n.Args, "--standby-of="+source.Nodes[0].ClientURL(), "--standby-cert="+source.certs.cert, "--standby-key="+source.certs.key)
	start := func(flags ...string) {
		n.Args = append(flags, base...)
		s.start(n)
	}
	trust := "--standby-cacert=" + source.certs.cert
	for _, mistake := range []struct {
		flags   []string
		problem string
	}{
		{[]string{"--standby-user=" + root}, "certificate"},
		{[]string{trust}, "permission denied"},
		{[]string{trust, "--standby-user=root:wrong-password"}, "authentication failed"},
		{[]string{trust, "--standby-user=guest:guest-password"}, "permission denied"},
	} {
		start(mistake.flags...)
		t.Log(s.awaitProblem(mistake.problem).Problem)
		s.kill(n)
	}
	start("--standby-insecure-skip-tls-verify", "--standby-user="+root)
	s.checkEqual(source.record())
	for _, password := range []string{"wrong-password", "guest-password", randomhistory.RootPassword} {
		s.checkLogsLack(password)
	}

	for _, args := range [][]string{{"promote", "--yes", "--switch-command=true"}, {"promote", "--yes", "--force"}, {"abort"}} {
		args = append([]string{"standby"}, args...)
		s.run(append(args, "--user=guest:guest-password")...).fails("permission denied")
		s.run(append(args, "--user=")...).fails("user name is empty")
	}
	s.checkSourceServes()
}
