package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"braid/cmd/internal/tools/configcheck"
)

// snapshotOfFiles describes everything in the working directory.
func snapshotOfFiles(t *testing.T) map[string]string {
	files := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil {
			files[path] = fmt.Sprint(info.Mode(), info.Size(), info.ModTime())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestConfigCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"a", "b"} {
		if _, err := transport.SelfCert(zap.NewNop(), dir, []string{"127.0.0.1:1"}, 1); err != nil {
			t.Fatal(err)
		}
	}
	for name, content := range map[string]string{
		"good.yaml": "\ufeffname: m1\r\ndata-dir: data\r\n", "typo.yaml": "data_dir: data\n", "broken.yaml": "name: [\n",
		"used/wal/0.log": "", "etcd/member/snap/db": "",
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const (
		https = "--listen-client-urls=https://127.0.0.1:2379 --advertise-client-urls=https://127.0.0.1:2379 "
		peers = "--listen-peer-urls=https://127.0.0.1:2380 --peer-cert-file=a/cert.pem --peer-key-file=a/key.pem "
	)
	before := snapshotOfFiles(t)
	for _, tc := range []struct {
		flags  string
		status exitStatus
		want   string
	}{
		{"", 0, "a start would accept this configuration\n"},
		{"--config-file good.yaml", 0, "accept"},
		{https + "--auto-tls -wal-dir=w/x --audit-log=logs/audit --log-outputs=log", 0, "accept"},
		{https + "--cert-file=a/cert.pem --key-file=a/key.pem", 0, "accept"},
		{peers + "--peer-trusted-ca-file=a/cert.pem", 0, "accept"},
		{peers + "--peer-trusted-ca-file=b/cert.pem", 3, "issuer is missing from --peer-trusted-ca-file"},
		{peers + "--peer-cert-allowed-cn=member", 3, "common name is not in --peer-cert-allowed-cn"},
		{peers + "--initial-advertise-peer-urls=https://127.0.0.2:2380", 3, "not valid for an advertised URL"},
		{peers + "--initial-advertise-peer-urls=https://127.0.0.1:2380", 0, "accept"},
		{`--log-rotation-config-json={"maxsiz":1}`, 3, `unknown field "maxsiz"`},
		{`--log-rotation-config-json={"maxsize":1,"maxbackups":2}`, 0, "accept"},
		{"--snapshot-count=5", 3, `has no effect`},
		{"--config-file good.yaml --log-level=debug", 3, "--log-level is ignored beside a configuration file"},
		{"--data-dir=etcd", 3, "would import etcd's files"},
		{"--force-new-cluster", 3, "would recover"},
		{"--config-file typo.yaml", 4, "error: refusing to found an empty cluster"},
		{"--config-file broken.yaml", 4, "error: broken.yaml"},
		{"--config-file absent.yaml", 4, "error: --config-file"},
		{"--region-replicas=4 --election-timeout=100", 4, "\nerror: --region-replicas[4]"},
		{https + "--cert-file=a/cert.pem --key-file=b/key.pem", 4, "private key does not match"},
		{peers + "--peer-trusted-ca-file=absent.pem", 4, "absent.pem"},
		{"--listen-metrics-urls=http://localhost:2380", 4, "the same address"},
		{"--data-dir=good.yaml", 4, "not a directory"},
		{"--data-dir=used", 4, "is not empty (wal)"},
		{"--wal-dir=good.yaml/wal", 4, "--wal-dir"},
		{"--log-outputs=absent/log", 4, "--log-outputs"},
		{"--audit-log=audit --log-rotation-config-json={", 4, "invalid log rotation config"},
		{"--auth-token=jwt,sign-method=RS256,priv-key=absent.pem", 4, "--auth-token"},
		{"--join=127.0.0.1:1 --join-user=u --join-password-file=absent", 4, "--join-password-file"},
		{"--join=127.0.0.1:1 --join-user=u:hunter2 --join-cacert=absent.pem", 4, "--join-cacert"},
		{"--standby-of=127.0.0.1:1 --standby-user=u:hunter2 --standby-cacert=absent.pem", 4, "error: --standby-cacert"},
		{"--help", 0, "Exit status"},
	} {
		status, stdout, stderr := runLine("config check " + tc.flags)
		if status != int(tc.status) || !strings.Contains(stdout, tc.want) || stderr != "" || strings.Contains(stdout, "hunter2") {
			t.Errorf("%s: status %d, want %d and %q:\n%s%s", tc.flags, status, tc.status, tc.want, stdout, stderr)
		}
		var report configcheck.Report
		_, stdout, _ = runLine("config check " + tc.flags + " -o json")
		if err := json.Unmarshal([]byte(stdout), &report); tc.flags != "--help" && (err != nil || report.OK != (tc.status != exitCritical)) {
			t.Errorf("%s: %v: %s", tc.flags, err, stdout)
		}
	}
	if after := snapshotOfFiles(t); !maps.Equal(before, after) {
		t.Errorf("the files have changed from %v to %v", before, after)
	}
	t.Setenv("ETCD_JOIN_PASWORD", "hunter2")
	if _, stdout, _ := runLine("config check"); !strings.Contains(stdout, "ETCD_JOIN_PASWORD") || strings.Contains(stdout, "hunter2") {
		t.Errorf("with a mistyped variable: %s", stdout)
	}
	expectUsageError(t, "config check --data-dri=x")
	expectUsageError(t, "config check -o")
	expectUsageError(t, "config check --version")
}

func TestConfigCheckAgreesWithTheStart(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	n := newRealNode(t, "http", "--data-dir="+dir+"/data", "--wal-dir="+dir+"/disk1", "--unsafe-no-fsync")
	n.args = n.args[1:] // its own --data-dir
	check := func(flags ...string) (int, string) {
		status, stdout, stderr := runLine("config check " + strings.Join(append(n.args, flags...), " "))
		return status, stdout + stderr
	}
	n.start()
	if status, out := check(); status == int(exitCritical) || strings.Contains(out, "ignoring") {
		t.Errorf("beside the running node: %s", out)
	}
	for flag, want := range map[string]string{"--name=other": "another member name", "--region-replicas=7": "ignoring --region-replicas", "--join=127.0.0.1:1": "ignoring --join"} {
		if status, out := check(flag); status != int(exitWarning) || !strings.Contains(out, want) {
			t.Errorf("%s: status %d: %s", flag, status, out)
		}
	}
	n.kill()
	for _, flag := range []string{"--single-group", "--wal-dir=" + dir + "/disk2", "--auth-token=x", "--standby-of=127.0.0.1:1"} {
		out, err := program(t, "real", append(n.args, flag)...).CombinedOutput()
		_, refusal, found := strings.Cut(string(out), "\nbraid: ")
		if err == nil || !found {
			t.Fatalf("%s: the start gave %v: %s", flag, err, out)
		}
		if status, out := check(flag); status != int(exitCritical) || !strings.Contains(out, "error: "+refusal) {
			t.Errorf("%s: the start says %sand the check, with status %d:\n%s", flag, refusal, status, out)
		}
	}
	if err := os.Rename("disk1", "disk2"); err != nil {
		t.Fatal(err)
	}
	before := snapshotOfFiles(t)
	if status, out := check("--wal-dir=" + dir + "/disk2"); status == int(exitCritical) || !maps.Equal(before, snapshotOfFiles(t)) {
		t.Errorf("with a moved WAL, the check refuses or changes files: %s", out)
	}
	if status, out := check(); status != int(exitCritical) {
		t.Errorf("with a missing WAL: %s", out)
	}
}
