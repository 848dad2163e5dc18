package process

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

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
	bounds.Eventually(t, fmt.Sprintf("braid %q", args), func(context.Context) error {
		if out, _ := braid(t, args...); !strings.Contains(out, want) { // a failure shows in the output
			return fmt.Errorf("it does not print %q:\n%s", want, out)
		}
		return nil
	})
}

func TestRestoreReadsTargetsAsMeant(t *testing.T) {
	n, dir := startBraid(t), t.TempDir()
	key, repository := filepath.Join(dir, "key"), filepath.Join(dir, "repository")
	mustBraid(t, "backup", "--generate-key", key)
	tc.Bounds{}.Run(t, tc.Braid(t), "backup", repository, "--continuous", "--interval=50ms", "--identity-file", key, "--work-dir", dir, "--endpoints", n.Endpoint())
	awaitOutput(t, "1-1 ", "restore", repository, "--list")
	cl := client(t, n.Endpoint())
	for range 11 {
		_, err := cl.Put(t.Context(), "key", "value")
		tc.Must(t, err)
	}
	awaitOutput(t, "1-12 ", "restore", repository, "--list")
	after := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	tc.Must(t, proc.Wait(t.Context(), time.Until(after)))
	_, err := cl.Put(t.Context(), "key", "too late")
	tc.Must(t, err)
	awaitOutput(t, "1-13 ", "restore", repository, "--list")

	text, err := os.ReadFile(key)
	tc.Must(t, err)
	pasted := filepath.Join(dir, "pasted")
	tc.Must(t, os.WriteFile(pasted, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "  \r\n  \r\n")), 0o600))
	const founders = "--initial-cluster=default=http://127.0.0.1:1,b=http://127.0.0.1:2"
	for _, tt := range []struct {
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
		args := append([]string{"restore", repository, "--identity-file", key, "--data-dir", t.TempDir()}, tt.args...)
		if out, _ := braid(t, args...); !strings.Contains(out, tt.want) {
			t.Errorf("%q: got %q, want %q", tt.args, out, tt.want)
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
		out := bounds.Run(t, tc.Braid(t), append([]string{"restore", repository, "--identity-file", key, "--data-dir", t.TempDir(), "-o", "json"}, args...)...).Text()
		tc.Must(t, json.Unmarshal([]byte(out), &result))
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
		tc.Must(t, os.WriteFile(file, []byte("secret \n"), 0o600))
		standby := startBraid(t, "--standby-of", source.ClientURL(), "--standby-user=root", "--standby-password-file", file)
		awaitOutput(t, "spaces or blank lines around the password", "standby", "status", "--endpoints", standby.Endpoint())
	})
	t.Run("no TLS", func(t *testing.T) {
		addr := tc.FreeAddr(t)
		source := node(t, func(c *proc.Config) {
			c.Args = []string{"--auto-tls", "--listen-client-urls=http://" + c.Client + ",https://" + addr}
		})
		start(t, source.Start)
		standby := startBraid(t, "--standby-of", "http://"+addr)
		awaitOutput(t, "the server uses TLS", "standby", "status", "--endpoints", standby.Endpoint())
		awaitOutput(t, "the server uses TLS", "store", "list", "--endpoints", addr)
	})
	t.Run("etcdctl's form of an endpoint", func(t *testing.T) {
		standby := startBraid(t, "--standby-of", startBraid(t).Endpoint()+"/")
		awaitOutput(t, "following", "standby", "status", "--endpoints", standby.Endpoint())
	})
}
