package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A cluster grows to two members and is killed, which leaves configuration changes in its unflushed logs.
func TestRecoverAfterKill(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs many processes")
	}
	flag := func(n *realNode, name string) string {
		_, rest, _ := strings.Cut(strings.Join(n.args, " "), name+"=")
		return strings.Fields(rest)[0]
	}
	for name, shape := range map[string]string{"regions": "--region-split-keys=m", "single-group": "--single-group"} {
		t.Run(name, func(t *testing.T) {
			a, b := newRealNode(t, "http", shape), newRealNode(t, "http", shape)
			a.start()
			peer := flag(b, "--listen-peer-urls")
			a.post("/v3/cluster/member/add", `{"peerURLs":["`+peer+`"]}`)
			b.start("--name=b", "--initial-cluster-state=existing", "--initial-cluster="+flag(a, "--initial-cluster")+",b="+peer)
			b.post("/v3/kv/put", putHello)

			recoverWith := func(input string, succeeds bool, want string, args ...string) {
				t.Helper()
				cmd := program(t, "real", append([]string{"recover", "--data-dir", flag(a, "--data-dir")}, args...)...)
				cmd.Stdin = strings.NewReader(input)
				if out, err := cmd.CombinedOutput(); (err == nil) != succeeds || !strings.Contains(string(out), want) {
					t.Fatalf("%v: %v, want %q in:\n%s", args, err, want, out)
				}
			}
			recoverWith("", false, "in use", "--yes")
			a.kill()
			b.kill()
			recoverWith("", true, "at revision 2, with 1 key and", "--dry-run", "--yes", "--from", flag(b, "--data-dir"))
			recoverWith("", true, "History is discarded", "--dry-run")
			saved := filepath.Join(t.TempDir(), "backup")
			recoverWith("", false, "needs a directory", "--to-backup=", "--yes")
			recoverWith("", true, "Dry run", "--to-backup", saved, "--dry-run")
			recoverWith("", true, "Saved the backup", "--to-backup", saved, "--from", flag(b, "--data-dir"))
			recoverWith("", false, "not empty", "--to-backup", saved)
			recoverWith("no\n", false, "not confirmed")
			recoverWith("yes\n", true, "Recovered.")
			recoverWith("", true, "Nothing to do", "--yes")

			restored := newRealNode(t, "http", shape)
			if out, err := program(t, "real", "restore", saved, "--data-dir", flag(restored, "--data-dir")).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			for what, n := range map[string]*realNode{"recovery": a, "restore": restored} {
				n.start()
				defer n.kill()
				if got := n.post("/v3/kv/range", `{"key":"aGVsbG8="}`); !regexp.MustCompile(`"revision":"\d{10,}"`).MatchString(got) || !strings.Contains(got, "d29ybGQ=") {
					t.Errorf("after the %s: %s", what, got)
				}
			}
		})
	}
}
