package membership

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

// TestUpgradeLoop runs the manual's loop on five members, which would have a quorum without two. The second one does not
// return, as with a mistyped flag.
func TestUpgradeLoop(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup).bootstrap(5)
	manual := tc.Value(os.ReadFile("../../../../docs/operations/upgrade.md"))(t)
	loop := strings.Replace(string(regexp.MustCompile(`(?s)for m in .*?done`).Find(manual)), "m1 m2 m3", "n1 n2 n3 n4 n5", 1)
	// The test does the restarts. It also shortens the wait for the member that does not return.
	script := fmt.Sprintf(`ssh() { echo "restart $1"; read -r; }
braid() { [ "$2 $3" != "wait-ready n2" ] || set -- "$@" --timeout=3s; %q "$@"; }
%s`, tc.Braid(t), loop)
	shell := bounds.Prepare(t, "bash", "-c", script)
	shell.Cmd.Env = append(shell.Cmd.Env, "ETCDCTL_ENDPOINTS="+c.Nodes[0].ClientURL())
	shell.Start().AwaitOutput("restart n1")
	c.StopNodes(c.Nodes[0])
	shell.Type("").AwaitOutput("waiting")
	c.start(c.Nodes[0])

	shell.AwaitOutput("restart n2")
	c.StopNodes(c.Nodes[1])
	if out := shell.Type("").Succeeds("n1 is ready", "n2 is not ready after 3s"); strings.Contains(out, "restart n3") {
		t.Error("the loop went on after a member that did not return")
	}
	c.start(c.Nodes[1])
}
