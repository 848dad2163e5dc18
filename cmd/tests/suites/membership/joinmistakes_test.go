package membership

import (
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func TestJoinMistakes(t *testing.T) {
	t.Parallel()
	c := newCluster(t).bootstrap(1)
	c.enableAuth()
	spaced := "--join-password-file=" + c.WriteFile("password", []byte(rootPassword+" \n"))
	refusesToStart(t, c.joiner("--join-user=root", spaced), "authentication failed.*--join-password-file has spaces")

	// Nothing listens at the second URL.
	flags := []string{"--name=default", "--join-user=root:" + rootPassword, "--join=http://" + tc.FreeAddr(t)}
	twins := []*proc.Node{c.joiner(flags...), c.joiner(flags...)}
	for _, n := range twins {
		tc.Must(t, n.Launch())
	}
	joined := 0
	for _, n := range twins {
		if err := n.WaitReady(bounds.Context(t)); err == nil {
			joined++
		} else if !strings.Contains(n.LogTail(), "choose another --name") {
			t.Errorf("%s: %v", n.Name, err)
		}
	}
	if list := c.ctl("member", "list"); joined != 1 || strings.Count(strings.TrimSpace(list), "\n") != 1 {
		t.Errorf("%d of two nodes with one name have joined, and the members are:\n%s", joined, list)
	}
}
