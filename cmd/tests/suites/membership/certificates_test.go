package membership

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// signer is a certificate for 127.0.0.1 that can issue others.
type signer struct {
	t     *testing.T
	cert  *x509.Certificate
	key   ed25519.PrivateKey
	chain []byte // in PEM format, up to the root
}

// issue makes a root if there is no issuer.
func issue(t *testing.T, issuer *signer, name string, serial int64) *signer {
	_, key, err := ed25519.GenerateKey(nil)
	tc.Must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, SerialNumber: big.NewInt(serial), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature,
	}
	issuer = cmp.Or(issuer, &signer{cert: template, key: key})
	der := tc.Value(x509.CreateCertificate(rand.Reader, template, issuer.cert, key.Public(), issuer.key))(t)
	return &signer{t, tc.Value(x509.ParseCertificate(der))(t), key, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), issuer.chain...)}
}

func (s *signer) revoke(serial int64) []byte {
	entries := []x509.RevocationListEntry{{SerialNumber: big.NewInt(serial), RevocationTime: time.Now()}}
	return tc.Value(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{Number: big.NewInt(1), RevokedCertificateEntries: entries}, s.cert, s.key))(s.t)
}

// pkiCluster has three members with peer certificates of their own. Those have the serial numbers 11 to 13, and come
// from an intermediate CA with the number 2.
type pkiCluster struct {
	*tc.Cluster
	root, intermediate *signer
}

func newPKICluster(t *testing.T) pkiCluster {
	t.Parallel()
	c := pkiCluster{Cluster: tc.New(t, bounds, tc.Braid(t), 3), root: issue(t, nil, "root", 1)}
	c.intermediate = issue(t, c.root, "intermediate", 2)
	c.RequireTLS("")
	c.replace("peers.ca", c.root.chain)
	c.replace("peers.crl", c.intermediate.revoke(99))
	for i, n := range c.Nodes {
		c.install(n, issue(t, c.intermediate, n.Name, int64(11+i)))
		n.Args = slices.DeleteFunc(slices.Clone(n.Args), func(arg string) bool { return strings.HasPrefix(arg, "--peer-") })
		for flag, name := range map[string]string{"cert": n.Name + ".crt", "key": n.Name + ".key", "trusted-ca": "peers.ca", "crl": "peers.crl"} {
			n.Args = append(n.Args, "--peer-"+flag+"-file="+filepath.Join(c.Dir, name))
		}
	}
	c.Flags = []string{"--endpoints=" + c.Nodes[0].ClientURL()}
	return c
}

func (c pkiCluster) replace(name string, content []byte) {
	tc.Must(c.T, os.Rename(c.WriteFile(name+".new", content), filepath.Join(c.Dir, name)))
}

func (c pkiCluster) install(n *proc.Node, s *signer) {
	c.replace(n.Name+".crt", s.chain)
	c.replace(n.Name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: tc.Value(x509.MarshalPKCS8PrivateKey(s.key))(c.T)}))
}

// diagnosis returns the health of each member, and then the findings that the trust files can cause.
func (c pkiCluster) diagnosis() string {
	var d struct {
		Nodes    []struct{ Health string }
		Findings []struct{ Code, Node string }
	}
	doctor := c.Braid("doctor", "-o", "json")
	doctor.Wait()
	tc.Must(c.T, doctor.Decode(&d))
	var words []string
	for _, n := range d.Nodes {
		words = append(words, n.Health)
	}
	for _, f := range d.Findings {
		if slices.Contains([]string{"certificate-file", "certificate-untrusted", "partition"}, f.Code) {
			words = append(words, f.Code+"@"+f.Node)
		}
	}
	return strings.Join(words, " ")
}

func (c pkiCluster) awaitDiagnosis(want string) {
	c.T.Helper()
	bounds.WithTimeout(45*time.Second).Eventually(c.T, "the diagnosis "+want, func(context.Context) error {
		if got := c.diagnosis(); got != want {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

func TestTrustFilesThatRefuseNobody(t *testing.T) {
	for name, change := range map[string]func(pkiCluster){
		"the intermediate revokes its own number": func(c pkiCluster) { c.replace("peers.crl", c.intermediate.revoke(2)) },
		"byte order mark": func(c pkiCluster) {
			c.replace("peers.ca", slices.Concat([]byte("\ufeff"), c.root.chain, issue(c.T, nil, "other", 1).chain))
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPKICluster(t)
			change(c)
			c.StartAll()
			c.awaitDiagnosis("up up up")
		})
	}
}

func TestRevokedMemberGetsNoMoreData(t *testing.T) {
	c := newPKICluster(t)
	c.StartAll()
	c.replace("peers.crl", c.intermediate.revoke(13))
	c.awaitDiagnosis("up up up partition@n3")
	bounds.Eventually(t, "a write", func(ctx context.Context) error { return tc.ErrOf(c.Client(c.Nodes[0]).Put(ctx, "later", "v")) })
	c.awaitDiagnosis("up up up partition@n3") // its observation gives the write time to travel
	resp, err := c.Client(c.Nodes[2]).Get(bounds.Context(t), "later", clientv3.WithSerializable())
	if err != nil || resp.Count > 0 {
		t.Errorf("the revoked member returned %v, %v", resp, err)
	}
}

func TestRenewalWithoutTheKey(t *testing.T) {
	c := newPKICluster(t)
	c.StartAll()
	renewed := issue(t, c.intermediate, "n1", 21)
	c.replace("n1.crt", renewed.chain)
	c.StopNodes(c.Nodes[1:]...)
	c.StartNodes(c.Nodes[1:]...)
	c.awaitDiagnosis("up up up certificate-file@n1")
	c.install(c.Nodes[0], renewed)
	c.awaitDiagnosis("up up up")
}

func TestOldCARemovedTooEarly(t *testing.T) {
	c := newPKICluster(t)
	c.StartAll()
	next := issue(t, nil, "root", 1)
	c.replace("peers.ca", slices.Concat(c.root.chain, next.chain))
	c.install(c.Nodes[0], issue(t, next, "n1", 21))
	c.install(c.Nodes[1], issue(t, next, "n2", 22))
	c.awaitDiagnosis("up up up")
	c.Braid("store", "ok-to-stop", "n1", "--wait").Exits(stopOK)

	c.replace("peers.ca", next.chain)
	c.awaitDiagnosis("up up up certificate-untrusted@n3")
	c.Braid("store", "ok-to-stop", "n1").Exits(stopNotNow, "n3 with an untrusted certificate")

	c.install(c.Nodes[2], issue(t, next, "n3", 23))
	c.Braid("store", "ok-to-stop", "n1", "--wait").Exits(stopOK)
}
