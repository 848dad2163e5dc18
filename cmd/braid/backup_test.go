package main

import (
	"bytes"
	"encoding/json"
	"net"
	"os"
	"strings"
	"testing"

	"braid/cmd/internal/backup"
)

func expectCommand(t *testing.T, args string, status int, output string) []byte {
	t.Helper()
	var out bytes.Buffer
	if got := runCommand(strings.Fields(args), &out, &out); got != status || !strings.Contains(out.String(), output) {
		t.Errorf("%s: status %d, %q; want %d, %q", args, got, &out, status, output)
	}
	return out.Bytes()
}

func TestGenerateKeyPrintsJSON(t *testing.T) {
	t.Chdir(t.TempDir())
	expectCommand(t, "backup key --generate-key -o yaml", exitUsage, "table or json")
	var printed struct{ PublicKey string }
	if err := json.Unmarshal(expectCommand(t, "backup key --generate-key -o json", exitOK, ""), &printed); err != nil || !strings.HasPrefix(printed.PublicKey, "age1") {
		t.Errorf("printed %+v: %v", printed, err)
	}
}

func TestUnknownSchemeIsNoPath(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("gs:/bucket/monday", 0o700); err != nil {
		t.Fatal(err)
	}
	expectCommand(t, "restore gs://bucket/monday", exitUsage, "is not supported")
	expectCommand(t, "restore ./gs://bucket/monday", exitError, "has no manifest.json")
}

func TestBackupOfOneLeaseUsesTheSingular(t *testing.T) {
	var out strings.Builder
	m := &backup.Manifest{Leases: backup.File{Records: 1}, Ranges: []backup.Range{{File: backup.File{Records: 2}}}}
	if err := printBackup(&out, "table", "saved", m, 0); err != nil || !strings.Contains(out.String(), "with 2 keys and 1 lease (1 range,") {
		t.Errorf("printed %q: %v", &out, err)
	}
}

func TestContinuousBackupHasADialTimeout(t *testing.T) {
	t.Chdir(t.TempDir())
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	expectCommand(t, "backup repository --continuous --work-dir . --command-timeout 1m --dial-timeout 10ms --endpoints "+silent.Addr().String(),
		exitError, "no connection within 10ms")
}
