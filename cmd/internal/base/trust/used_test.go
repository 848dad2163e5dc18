package trust

import (
	"crypto/x509"
	"os"
	"testing"

	"go.uber.org/zap"
)

func TestClientCAsExpireWithThoseInUse(t *testing.T) {
	type list = []*testCertificate
	const long = 100 * day
	root, unrelated := certify(t, "root", long, nil), certify(t, "unrelated", long, nil)
	old, renewed, next := certify(t, "middle", day, root), certify(t, "middle", long, root), certify(t, "next", long, root)
	of := func(ca *testCertificate, name string) *testCertificate { return certify(t, name, long, ca) }
	for name, c := range map[string]struct {
		cas, clients list
		expiring     bool
	}{
		"intermediate, before any client": {list{old, root}, nil, true},
		"its successor, before any":       {list{old, next, root}, nil, false},
		"intermediate":                    {list{old, root, unrelated}, list{of(old, "a"), of(unrelated, "b")}, true},
		"unused intermediate":             {list{old, root}, list{of(root, "a")}, false},
		"renewed intermediate":            {list{old, renewed, root}, list{of(old, "a")}, false},
		"one client has moved":            {list{old, next, root}, list{of(old, "a"), of(old, "b"), of(next, "a")}, true},
		"all clients have moved":          {list{old, next, root}, list{of(old, "a"), of(next, "a")}, false},
	} {
		path, roots := writeCertificates(t, c.cas)
		used := &UsedCAs{}
		for _, client := range c.clients {
			_, sent := writeCertificates(t, list{old})
			chains, err := client.Verify(x509.VerifyOptions{Roots: roots, Intermediates: sent})
			must(t, err)
			used.observe(chains)
		}
		got := expiringFlags(t, zap.NewNop(), File{Flag: "cas", Path: path, CAs: true, Used: used})
		if (got != "") != c.expiring {
			t.Errorf("%s: %q is expiring", name, got)
		}
	}
}

func TestHandshakesShowTheCAsInUse(t *testing.T) {
	server, client := newIdentity(t, "server", 1), newIdentity(t, "client", 2)
	must(t, os.WriteFile(server.info.TrustedCAFile, client.certPEM, 0o600))
	used := &UsedCAs{}
	config, err := NewFiles(nil).ListenForClients(server.info, used)
	must(t, err)
	must(t, connect(t, server, client, config))
	if got := used.among([]*x509.Certificate{server.Leaf, client.Leaf}); len(got) != 1 || got[0] != client.Leaf {
		t.Errorf("%d CAs are in use", len(got))
	}
}
