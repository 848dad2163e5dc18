package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestDoctorReportsDroppedAuditRecords(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit.log")
	s := startSharedNode(t, "--audit-log="+path)
	s.ok(nil, errors.Join(os.Symlink(t.TempDir(), path+".new"), os.Rename(path+".new", path))) // now a directory
	s.put("k", "v")
	// The doctor observes the node for two seconds before it reads the count.
	_, stdout, stderr := runLine("doctor -o json --endpoints " + s.url)
	if !strings.Contains(stdout, `"audit-records-dropped"`) || !strings.Contains(stdout, "dropped 1 audit record") {
		t.Errorf("the doctor said:\n%s%s", stdout, stderr)
	}
}

// Many configurations of logrotate send SIGHUP after a rotation.
func TestNodeWithALogFileOutlivesSIGHUP(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	path := filepath.Join(t.TempDir(), "audit.log")
	n := newRealNode(t, "http", "--audit-log="+path, "--unsafe-no-fsync")
	n.start()
	if err := errors.Join(os.Remove(path), n.cmd.Process.Signal(syscall.SIGHUP)); err != nil {
		t.Fatal(err)
	}
	n.post("/v3/kv/put", `{"key":"aw=="}`)
	if err := until(ctx, func() (bool, error) {
		log, err := os.ReadFile(path)
		return err == nil && strings.Contains(string(log), `"key":"k"`), nil
	}); err != nil {
		t.Fatal(err)
	}
}
