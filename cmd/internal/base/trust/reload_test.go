package trust

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
)

var byteOrderMark = []byte("\xef\xbb\xbf")

func utf16LE(ascii []byte) []byte {
	encoded := []byte("\xff\xfe")
	for _, b := range ascii {
		encoded = append(encoded, b, 0)
	}
	return encoded
}

func TestCAFileAtStart(t *testing.T) {
	server, a, b := newIdentity(t, "server", 1), newIdentity(t, "a", 2), newIdentity(t, "b", 3)
	path := server.info.TrustedCAFile
	prefixed := func(prefix string) []byte {
		return append([]byte(prefix), bytes.ReplaceAll(server.certPEM, []byte("\n"), []byte("\n"+prefix))...)
	}
	for name, c := range map[string]struct {
		content []byte
		usable  bool
	}{
		"byte order mark":        {slices.Concat(byteOrderMark, a.certPEM, b.certPEM), true},
		"two files with a mark":  {slices.Concat(byteOrderMark, a.certPEM, byteOrderMark, b.certPEM), true},
		"UTF-16":                 {utf16LE(slices.Concat(a.certPEM, b.certPEM)), true},
		"comments":               {slices.Concat([]byte("subject=a\n"), a.certPEM, []byte("b\n---\n"), b.certPEM, []byte("--- end ---\n")), true},
		"a block commented out":  {slices.Concat(a.certPEM, b.certPEM, prefixed("# ")), true},
		"an indented block":      {slices.Concat(a.certPEM, b.certPEM, prefixed("  ")), false},
		"no line break":          {slices.Concat(server.certPEM, bytes.TrimSpace(a.certPEM), b.certPEM), false},
		"a lost dash":            {slices.Concat(a.certPEM, b.certPEM[1:]), false},
		"a block without a line": {slices.Concat(a.certPEM, b.certPEM[:28], b.certPEM[28+65:]), false},
		"DER":                    {a.Leaf.Raw, false},
	} {
		must(t, os.WriteFile(path, c.content, 0o600))
		config, listenErr := NewFiles(nil).ListenForClients(server.info, nil)
		client, dialErr := ClientConfig(server.info)
		if !c.usable {
			for _, err := range []error{listenErr, dialErr} {
				if err == nil || !strings.Contains(err.Error(), path) {
					t.Errorf("%s: got %v, want an error that names the file", name, err)
				}
			}
			continue
		}
		must(t, listenErr)
		must(t, dialErr)
		for _, id := range []identity{a, b, server} {
			_, verifyErr := id.Leaf.Verify(x509.VerifyOptions{Roots: client.RootCAs})
			connectErr := connect(t, server, id, config)
			if want := id.Leaf != server.Leaf; (connectErr == nil) != want || (verifyErr == nil) != want {
				t.Errorf("%s: %s: as a client: %v, as a server: %v", name, id.Leaf.Subject, connectErr, verifyErr)
			}
		}
	}
}

func TestRenewalKeepsTheLastGoodPair(t *testing.T) {
	old, renewed := newIdentity(t, "old", 1), newIdentity(t, "renewed", 2)
	renewedKey, err := os.ReadFile(renewed.info.KeyFile)
	must(t, err)
	info, files := old.info, NewFiles(nil)
	info.TrustedCAFile = ""
	server, err := files.ListenForClients(info, nil)
	must(t, err)
	client, err := files.clientConfig(info)
	must(t, err)
	reported := Certificates{Loaded: files, Logger: zap.NewNop(), Files: func() []File { return []File{{Path: info.CertFile, Peer: true}} }}
	for _, step := range []struct {
		name, path string
		content    []byte
		want       identity
		problem    string
	}{
		{"only the certificate", info.CertFile, renewed.certPEM, old, "does not work with its key"},
		{"the key too", info.KeyFile, renewedKey, renewed, ""},
		{"half a chain", info.CertFile, slices.Concat(renewed.certPEM, old.certPEM[:100]), renewed, "incomplete"},
		{"a mark that would stop a start", info.CertFile, slices.Concat(byteOrderMark, renewed.certPEM), renewed, "byte order mark"},
		{"corrected", info.CertFile, renewed.certPEM, renewed, ""},
	} {
		must(t, os.WriteFile(step.path, step.content, 0o600))
		if err := connect(t, step.want, old, server); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
		shown, err := client.GetClientCertificate(&tls.CertificateRequestInfo{})
		must(t, err)
		chains, _ := reported.Peer()
		if !shown.Leaf.Equal(step.want.Leaf) || !bytes.Equal(chains[0], step.want.Leaf.Raw) {
			t.Errorf("%s: the dialer or the report does not have the certificate %s", step.name, step.want.Leaf.Subject)
		}
		var problem string
		for _, p := range files.Problems() {
			problem += p.Err.Error()
		}
		if (problem == "") != (step.problem == "") || !strings.Contains(problem, step.problem) {
			t.Errorf("%s: the problem is %q, want %q", step.name, problem, step.problem)
		}
	}
}
