package config

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func parseFile(t *testing.T, text string) *Parsed {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return parse(t, []string{"--config-file", path})
}

func requireSameAsFlags(t *testing.T, got *Parsed, flags, notice string) {
	t.Helper()
	if want := parse(t, strings.Fields(flags)).Config; !reflect.DeepEqual(got.Config, want) {
		t.Errorf("got  %v\nwant %v", got.Config, want)
	}
	if notices := fmt.Sprint(got.Notices); !strings.Contains(notices, notice) || strings.Contains(notices, "unknown key") {
		t.Errorf("%s: notices %s, want %q and no unknown key", flags, notices, notice)
	}
}

func TestLegacyFlags(t *testing.T) {
	const kubeadm = "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s"
	for _, tc := range []struct{ old, current, notice string }{
		{"--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s", kubeadm, "using --watch-progress-notify-interval=5s"},
		{"--experimental-initial-corrupt-check --feature-gates=SetMemberLocalAddr=true", "--feature-gates=InitialCorruptCheck=true,SetMemberLocalAddr=true", "deprecated"},
		{"--feature-gates=InitialCorruptCheck=false --experimental-initial-corrupt-check", "--feature-gates=InitialCorruptCheck=false", "ignored"},
		{"--max-learners=2 --experimental-max-learners=3", "--max-learners=2", "ignored"},
		{"-debug -log-output stdout", "--log-level=debug --log-outputs=stdout", "using --log-level=debug"},
		{"--debug=false --proxy=off --auth-token-ttl=0 --log-level=INFO", "", ""},
	} {
		requireSameAsFlags(t, parse(t, strings.Fields(tc.old)), tc.current, tc.notice)
	}
	requireSameAsFlags(t, parse(t, nil, "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True", "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s"), kubeadm, "deprecated")
	if n := parse(t, []string{"--enable-v2"}).Notices; len(n) != 1 || !strings.Contains(n[0].Text, "v2 API is not served") {
		t.Errorf("--enable-v2: %v", n)
	}
	if len(byName) != len(allFlags) {
		t.Error("a legacy flag hides a current one")
	}
	values := map[Kind]string{String: "x", List: "x", Int: "1", Uint: "1", Bool: "false", Duration: "1s"}
	for _, f := range legacyFlags {
		if f.successor != nil {
			parse(t, []string{"--" + f.Name + "=" + values[f.Kind]})
		}
	}
}

func TestFileSpellings(t *testing.T) {
	// The keys of k3s and RKE2 that are not named like a current flag.
	requireSameAsFlags(t, parseFile(t, `
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
socket-options: {reuse-address: true, reuse-port: true}
peer-transport-security: {cert-file: c, key-file: k, client-cert-auth: true}
`), `--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s --socket-reuse-address --socket-reuse-port
--peer-cert-file=c --peer-key-file=k --peer-client-cert-auth`, "deprecated")
	requireSameAsFlags(t, parseFile(t, `
discovery-config:
  token: t
  client:
    endpoints: [a, b]
    dial-timeout: 1000000000
    secure: {cacert: ca, insecure-transport: false}
    auth: {username: u, password: p}
`), `--discovery-token=t --discovery-endpoints=a,b --discovery-dial-timeout=1s --discovery-cacert=ca
--discovery-insecure-transport=false --discovery-user=u --discovery-password=p`, "")
	requireSameAsFlags(t, parseFile(t, "\ufeffname: a\r\nname: b\r\nWAL-Dir: w\r\nproxy: off\r\ndiscovery:\r\nsocket-options:\r\nquota-backend-bytes: 8.589934592e+09\r\n"),
		"--name=b --wal-dir=w --quota-backend-bytes=8589934592", "repeats a key")
}

func TestPastedFiles(t *testing.T) {
	requireSameAsFlags(t, parseFile(t, ""), "", "file is empty")
	for text, want := range map[string]string{
		"name:\u00a0a\nzone: b\n":               "line 1 has a non-breaking space",
		"```yaml\nname: a\n```\n":               "line 1 has a Markdown code fence",
		"socket-options:\n\treuse-port: true\n": "line 2 has a tab",
	} {
		if err := new(Parsed).readYAML(&Config{}, []byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestSecretsAreNotLogged(t *testing.T) {
	for _, tc := range []struct{ args, env []string }{
		{args: []string{"--discovery-password", "hunter2", "-discovery-user=u:hunter2"}},
		{env: []string{"ETCD_DISCOVERY_PASSWORD=hunter2", "ETCD_DISCOVERY_PROXY=http://u:hunter2@proxy"}},
	} {
		p := parse(t, tc.args, append(tc.env, "ETCD_ROOT_PASSWORD=hunter2")...)
		logged := fmt.Sprint(p.Notices, p.Config, p.Config.Fields(), RedactArgs(tc.args))
		if strings.Contains(logged, "hunter2") || !strings.Contains(logged, "ETCD_ROOT_PASSWORD") || p.Config.Discovery.Password != "hunter2" {
			t.Errorf("logged %s", logged)
		}
	}
}

func TestDiscoveryFlags(t *testing.T) {
	const v3 = "--discovery-endpoints=e --discovery-token=t"
	for args, want := range map[string]string{
		v3:                  "",
		"--discovery-srv=d": "",
		"--discovery-srv=d --initial-cluster=default=http://localhost:2380": "multiple discovery",
		v3 + " --discovery-srv=d":                "multiple discovery",
		v3 + " --initial-cluster-state=existing": "member add",
		"--discovery-token=t":                    "both",
		"--discovery-srv-name=n":                 "requires --discovery-srv",
		"--discovery=url":                        "v2 discovery",
	} {
		err := parse(t, strings.Fields(args)).Config.Validate()
		if (want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
