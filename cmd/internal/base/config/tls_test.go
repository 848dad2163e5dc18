package config

import (
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
)

func TestVerifiedFiles(t *testing.T) {
	const (
		clients = " --listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1"
		peers   = " --listen-peer-urls=https://127.0.0.1:2"
		client  = " --cert-file=c --key-file=k --client-cert-file=c --client-key-file=k --trusted-ca-file=ca"
		peer    = " --peer-cert-file=c --peer-key-file=k"
		dialer  = " --peer-client-cert-file=c --peer-client-key-file=k"
		ca      = " --peer-trusted-ca-file=ca"
	)
	for _, c := range []struct {
		args     string
		dialsTLS bool
		want     string
	}{
		{client + peer + dialer + ca, false, ""},
		{client + clients, false, "cert-file trusted-ca-file"},
		{client + " --listen-metrics-urls=https://127.0.0.1:3", false, "cert-file trusted-ca-file"},
		{"--auto-tls" + clients, false, "auto-tls"},
		{"--peer-auto-tls" + peers, true, ""},
		{"--peer-auto-tls" + peer + peers, true, "peer-cert-file"},
		{peer + dialer + peers, true, "peer-cert-file"},
		{peer + dialer + ca + peers, true, "peer-cert-file peer-client-cert-file peer-trusted-ca-file"},
		{peer + ca, true, "peer-cert-file peer-trusted-ca-file"},
		{peer + dialer + ca, true, "peer-client-cert-file peer-trusted-ca-file"},
	} {
		cfg := parse(t, append(strings.Fields(c.args), "--data-dir", t.TempDir())).Config
		if err := cfg.Prepare(zap.NewNop()); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, f := range cfg.VerifiedFiles(c.dialsTLS) {
			got = append(got, f.Flag)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.args, got, c.want)
		}
	}
}

func TestLongValidityOfGeneratedCertificate(t *testing.T) {
	cfg := parse(t, []string{"--auto-tls", "--self-signed-cert-validity=300", "--data-dir", t.TempDir()}).Config
	if err := cfg.Prepare(zap.NewNop()); err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(cfg.ClientTLS.CertFile, cfg.ClientTLS.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	if pair.Leaf.NotAfter.Before(time.Now().AddDate(200, 0, 0)) {
		t.Errorf("it expires at %v", pair.Leaf.NotAfter)
	}
}
