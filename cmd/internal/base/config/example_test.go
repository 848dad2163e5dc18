package config

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"
	"go.yaml.in/yaml/v2"
)

const exampleFile = "../../../../docs/operations/braid.yaml"

// TestExampleFileSuitsProduction checks that the manual's file admits only clients and peers with certificates.
func TestExampleFileSuitsProduction(t *testing.T) {
	c := parse(t, []string{"--config-file", exampleFile}).Config
	if c.Name != "m1" || len(c.InitialCluster) != 3 {
		t.Errorf("member %q of %v, want m1 of three", c.Name, c.InitialCluster)
	}
	all := slices.Concat(c.ListenClientURLs, c.AdvertiseClientURLs, c.ListenPeerURLs, c.InitialAdvertisePeerURLs)
	for _, peerURLs := range c.InitialCluster {
		all = append(all, peerURLs...)
	}
	for _, u := range all {
		if !Secure(u) {
			t.Errorf("%s does not use TLS", u.String())
		}
	}
	if !c.ClientTLS.ClientCertAuth || c.ClientTLS.TrustedCAFile == "" {
		t.Error("client certificates are not verified")
	}
	if !c.PeerTLS.ClientCertAuth || c.PeerTLS.TrustedCAFile == "" || !slices.Equal(c.PeerTLS.AllowedCNs, []string{"braid-member"}) {
		t.Error("peers do not need a member's certificate")
	}
	if len(c.ListenMetricsURLs) == 0 || slices.ContainsFunc(c.ListenMetricsURLs, Secure) {
		t.Errorf("metrics URLs %v, want some without TLS", c.ListenMetricsURLs)
	}
	if c.AutoCompactionRetention != "1h" || c.CorruptCheckTime != 72*time.Hour {
		t.Errorf("retention %q and corruption checks every %v, want 1h and 72h", c.AutoCompactionRetention, c.CorruptCheckTime)
	}
}

// TestExampleFile checks the manual's configuration file, as it is and with its defaults uncommented.
func TestExampleFile(t *testing.T) {
	example, err := os.ReadFile(exampleFile)
	if err != nil {
		t.Fatal(err)
	}
	accept := func(text []byte) (settings map[string]string) {
		t.Helper()
		path := filepath.Join(t.TempDir(), "braid.yaml")
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		p := parse(t, []string{"--config-file", path})
		for _, n := range p.Notices {
			if n.Level > zapcore.InfoLevel {
				t.Errorf("the file causes a warning: %s %v", n.Text, n.Fields)
			}
		}
		if err := p.Config.Validate(); err != nil {
			t.Error(err)
		}
		if err := yaml.Unmarshal(text, &settings); err != nil {
			t.Fatal(err)
		}
		return settings
	}
	active := accept(example)
	all := accept(regexp.MustCompile(`(?m)^#([a-z])`).ReplaceAll(example, []byte("$1")))

	for _, f := range Table {
		if f.Fate != Implemented || f.hidden || f.Name == "config-file" || f.Name == "version" {
			continue
		}
		if _, ok := active[f.Name]; ok {
			continue
		}
		shown, ok := all[f.Name]
		if !ok {
			t.Errorf("the file lacks %s", f.Name)
			continue
		}
		if f.Name == "timer-slack" { // its default depends on the machine
			f.Default = timerSlackFor(2).String()
		}
		got, err := f.plain(shown)
		want, defaultErr := f.plain(f.Default)
		if err != nil || defaultErr != nil || got != want {
			t.Errorf("the file shows %s: %q, but the default is %q", f.Name, shown, f.Default)
		}
	}
}
