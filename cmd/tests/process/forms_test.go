package process

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startBraid starts a single node, and skips the test for etcd.
func startBraid(t *testing.T, args ...string) *proc.Node {
	t.Helper()
	if !isBraid(t) {
		t.Skip("etcd has no such commands")
	}
	n := node(t, func(c *proc.Config) { c.Args = args })
	start(t, n.Start)
	return n
}

// awaitOutput repeats a command until it prints a text.
func awaitOutput(t *testing.T, want string, args ...string) {
	t.Helper()
	var out string
	if err := proc.Poll(within(t, waitMax), 50*time.Millisecond, func() (bool, error) {
		out, _ = braid(t, args...) // a failure shows in the output
		return strings.Contains(out, want), nil
	}); err != nil {
		t.Fatalf("braid %q does not print %q:\n%s", args, want, out)
	}
}

func TestRestoreReadsTargetsAsMeant(t *testing.T) {
	n, dir := startBraid(t), t.TempDir()
	key, repository := filepath.Join(dir, "key"), filepath.Join(dir, "repository")
	mustBraid(t, "backup", "--generate-key", key)
	backup := exec.CommandContext(t.Context(), binary(t), "backup", repository, "--continuous", "--interval=50ms", "--identity-file", key,
		"--work-dir", dir, "--endpoints", n.Endpoint())
	must(t, backup.Start())
	t.Cleanup(func() { _ = backup.Wait() }) // the test's end kills it
	awaitOutput(t, "1-1 ", "restore", repository, "--list")
	cl := client(t, n.Endpoint())
	for range 11 {
		_, err := cl.Put(t.Context(), "key", "value")
		must(t, err)
	}
	awaitOutput(t, "1-12 ", "restore", repository, "--list")
	after := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	must(t, proc.Wait(t.Context(), time.Until(after)))
	_, err := cl.Put(t.Context(), "key", "too late")
	must(t, err)
	awaitOutput(t, "1-13 ", "restore", repository, "--list")

	text, err := os.ReadFile(key)
	must(t, err)
	pasted := filepath.Join(dir, "pasted")
	must(t, os.WriteFile(pasted, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "  \r\n  \r\n")), 0o600))
	const founders = "--initial-cluster=default=http://127.0.0.1:1,b=http://127.0.0.1:2"
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"--to-revision=010"}, "restoring revision 10 "},
		{[]string{"--to-revision=10", "--identity-file", pasted}, "restored revision "},
		{[]string{"--to-time", after.Format("2006-01-02 15:04:05 UTC")}, "restoring revision 12 "},
		{[]string{"--to-time", after.In(time.FixedZone("", 90*60)).Format("2006-01-02 15:04:05-0700")}, "restoring revision 12 "},
		{[]string{"--to-time", after.Format(time.DateTime)}, "has no zone"},
		{[]string{"--to-time", "520w ago"}, fmt.Sprintf(`--to-time "520w ago" is %d-`, time.Now().UTC().AddDate(0, 0, -7*520).Year())},
		{[]string{"--to-time", "1ms ago", founders}, "would differ on each; pass: --to-time 20"},
	} {
		args := append([]string{"restore", repository, "--identity-file", key, "--data-dir", t.TempDir()}, tc.args...)
		if out, _ := braid(t, args...); !strings.Contains(out, tc.want) {
			t.Errorf("%q: got %q, want %q", tc.args, out, tc.want)
		}
	}

	// The JSON has the flags with which other members restore the same.
	restore := func(args ...string) (result struct {
		Revision int64
		Point    struct {
			Revision int64
			Flags    []string
		}
	}) {
		out, err := exec.CommandContext(t.Context(), binary(t), append([]string{"restore", repository, "--identity-file", key, "--data-dir", t.TempDir(), "-o", "json"}, args...)...).Output()
		must(t, err)
		must(t, json.Unmarshal(out, &result))
		return result
	}
	first := restore("--to-revision=5")
	if second := restore(first.Point.Flags...); first.Point.Revision != 5 || second.Point.Revision != 5 || second.Revision != first.Revision {
		t.Errorf("restored %+v, and then %+v", first, second)
	}
}

func TestStandbyNamesMistakesInItsFlags(t *testing.T) {
	t.Run("spaces around the password", func(t *testing.T) {
		source := startBraid(t, "--bcrypt-cost=4")
		etcdctl(t, source, "user", "add", "root:secret")
		etcdctl(t, source, "auth", "enable")
		file := filepath.Join(t.TempDir(), "password")
		must(t, os.WriteFile(file, []byte("secret \n"), 0o600))
		standby := startBraid(t, "--standby-of", source.ClientURL(), "--standby-user=root", "--standby-password-file", file)
		awaitOutput(t, "spaces or blank lines around the password", "standby", "status", "--endpoints", standby.Endpoint())
	})
	t.Run("no TLS", func(t *testing.T) {
		addrs, err := proc.FreeAddrs(1)
		must(t, err)
		source := node(t, func(c *proc.Config) {
			c.Args = []string{"--auto-tls", "--listen-client-urls=http://" + c.Client + ",https://" + addrs[0]}
		})
		start(t, source.Start)
		standby := startBraid(t, "--standby-of", "http://"+addrs[0])
		awaitOutput(t, "the server uses TLS", "standby", "status", "--endpoints", standby.Endpoint())
		awaitOutput(t, "the server uses TLS", "store", "list", "--endpoints", addrs[0])
	})
	t.Run("etcdctl's form of an endpoint", func(t *testing.T) {
		standby := startBraid(t, "--standby-of", startBraid(t).Endpoint()+"/")
		awaitOutput(t, "following", "standby", "status", "--endpoints", standby.Endpoint())
	})
}
