package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// browserWithCertificate starts a browser that trusts the cluster, and shows a user's certificate without asking.
func (c *cluster) browserWithCertificate(user tc.Credentials) *browser {
	t, home := c.T, c.T.TempDir()
	store, bundle := filepath.Join(home, ".pki", "nssdb"), filepath.Join(home, "user.p12")
	tc.Must(t, os.MkdirAll(store, 0o700))
	bounds.Run(t, "certutil", "-d", "sql:"+store, "-N", "--empty-password").Succeeds()
	bounds.Run(t, "openssl", "pkcs12", "-export", "-in", user.CertFile, "-inkey", user.KeyFile, "-out", bundle, "-passout", "pass:").Succeeds()
	bounds.Run(t, "pk12util", "-d", "sql:"+store, "-i", bundle, "-W", "").Succeeds()
	bounds.Run(t, "certutil", "-d", "sql:"+store, "-A", "-n", "cluster", "-t", "CP,,", "-i", c.TLS.CertFile).Succeeds()
	anyCertificate := object{"setting": object{"filters": []object{{}}}}
	return newBrowserAt(t, home, object{"profile.content_settings.exceptions.auto_select_certificate": object{"https://127.0.0.1:*,*": anyCertificate}})
}

func TestPageWithClientCertificate(t *testing.T) {
	c := newCluster(t, 1)
	c.RequireTLS("")
	root, reader := tc.Value(tc.WriteCertificate(t.TempDir(), "root"))(t), tc.Value(tc.WriteCertificate(t.TempDir(), "reader"))(t)
	read := func(path string) []byte { return tc.Value(os.ReadFile(path))(t) }
	cas := c.WriteFile("clients.pem", slices.Concat(read(c.TLS.CertFile), read(root.CertFile), read(reader.CertFile)))
	n := c.Nodes[0]
	n.Args[slices.Index(n.Args, "--trusted-ca-file="+c.TLS.CertFile)] = "--trusted-ca-file=" + cas
	c.start()
	tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), "/secret/key", "v")))
	c.AddUser("reader", "password", tc.Span{Start: "a", End: "b"})
	c.EnableAuth("password")

	b := c.browserWithCertificate(root)
	b.post("/url", object{"url": n.ClientURL() + "/status/"})
	b.awaitText("#summary", "1 of 1")
	b.click("#usage-form button")
	b.awaitText("#usage", `"/secret/"`)
	b.screenshot("client-certificate")
	b.checkConsole()

	// The page's connection ends with the trust in its certificate.
	tc.Must(t, os.Rename(c.WriteFile("fewer.pem", slices.Concat(read(c.TLS.CertFile), read(reader.CertFile))), cas))
	b.awaitText("#error", "Not up to date")

	// A browser would ask the other user for a password, and wait.
	config := tc.Value(reader.TLS())(t)
	config.RootCAs.AppendCertsFromPEM(read(c.TLS.CertFile))
	if text := tc.Value(tc.Fetch(bounds.Context(t), config, n.ClientURL()+"/status/"))(t); !strings.Contains(text, "or the root role: etcdserver: permission denied") {
		t.Errorf("a user without the root role got %.200s", text)
	}
}
