package main

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup"
)

func TestCommandsSkipHungEndpoints(t *testing.T) {
	hung, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	addr := hung.Addr().String()
	for _, args := range [][]string{{"store", "list"}, {"backup", t.TempDir()}} {
		var out strings.Builder
		got := runCommand(append(args, "--endpoints", addr+","+addr, "--dial-timeout=10ms", "--command-timeout=1m"), &out, &out)
		if got != exitError || strings.Count(out.String(), "no connection within 10ms") != 2 {
			t.Errorf("%s: status %d, want both endpoints to time out:\n%s", args, got, &out)
		}
	}
	// The default applies to backups and to waits. A starved process can reach the command's timeout first.
	f := clientFlags{endpoints: []string{addr, addr}}
	for name, call := range map[string]func() error{
		"backup": func() error {
			_, err := f.saveBackupFrom(t.Context(), 0, destination{dir: t.TempDir()}, backup.Options{})
			return err
		},
		"follow": func() error { return f.followAt(t.Context(), nil, 0, &operation{}) },
	} {
		for f.timeout = 30 * time.Millisecond; status.Code(call()) != codes.Unavailable; f.timeout *= 2 {
			if f.timeout > 10*time.Second {
				t.Fatalf("%s waits for the whole command timeout", name)
			}
		}
	}
	f.timeout = 6 * time.Second
	if first, last := f.dialTimeoutAt(0), f.dialTimeoutAt(1); first != 2*time.Second || last != 0 {
		t.Errorf("default dial timeouts are %v and %v, want 2s and none", first, last)
	}
}

func TestEndpointForms(t *testing.T) {
	for endpoint, want := range map[string]string{
		"http://n1:2379/": "passthrough:///n1:2379", " https://n1:2379": "passthrough:///n1:2379", "unix:///run/s": "unix:/run/s",
	} {
		if got, _, err := new(clientFlags).target(endpoint); err != nil || got != want {
			t.Errorf("%q: got %q, %v; want %q", endpoint, got, err, want)
		}
	}
}

func TestEtcdctlHabits(t *testing.T) {
	for args, want := range map[string]string{
		"doctor -w yaml":       `--write-out must be table or json, not "yaml"`,
		"member list -w table": `run "etcdctl member"`,
		"snapshot save x":      `run "etcdctl snapshot"`,
		"version":              `run "braid --version"`,
	} {
		var out strings.Builder
		if got := runCommand(strings.Fields(args), &out, &out); got != exitUsage || !strings.Contains(out.String(), want) {
			t.Errorf("braid %s: status %d, %q; want a usage error with %q", args, got, &out, want)
		}
	}
}

// A command that makes several calls reads the environment for each.
func TestEnvironmentIsReadOnce(t *testing.T) {
	t.Setenv("ETCDCTL_USER", "root:secret")
	t.Setenv("ETCDCTL_ENDPOINTS", "127.0.0.1:1")
	var f clientFlags
	cmd := &cobra.Command{}
	f.register(cmd)
	for range 2 {
		if err := errors.Join(f.environment(cmd.PersistentFlags()), f.identify(cmd)); err != nil {
			t.Fatal(err)
		}
	}
	if f.user != "root" || f.password != "secret" || len(f.endpoints) != 1 {
		t.Errorf("user %q, password %q, endpoints %q", f.user, f.password, f.endpoints)
	}
}
