package process

import (
	"errors"
	"os"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestMisreadConfigurationFoundsNothing(t *testing.T) {
	t.Parallel()
	c := braidCluster(t, 1)
	n := c.Nodes[0]
	var text string
	for _, flag := range n.Flags() {
		text += strings.Replace(strings.TrimPrefix(flag, "--"), "=", ": ", 1) + "\n"
	}
	good := "--config-file=" + c.WriteFile("good.yaml", []byte(text))
	typo := "--config-file=" + c.WriteFile("typo.yaml", []byte(text+"wal_dir: wal\n"))
	for want, args := range map[string][]string{
		"--client-cert-auth is ignored": {good, "--client-cert-auth"},
		"did you mean wal-dir":          {typo},
		"carriage return":               {"--initial-cluster-token=token\r"},
	} {
		n.Args = args
		if err := n.Start(bounds.Context(t)); err == nil || !strings.Contains(n.LogTail(), "braid: refusing to found") || !strings.Contains(n.LogTail(), want) {
			t.Fatalf("%q: got %v, want a refusal with %q", args, err, want)
		}
		if _, err := os.Stat(n.DataDir()); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("%q: the refused node has made its directory: %v", args, err)
		}
	}

	n.Args = []string{good} // it overrides every flag
	c.StartAll()
	tc.Must(t, tc.ErrOf(c.KV().Put(bounds.Context(t), "k", "v")))
	c.StopNodes(n)
	n.Args = []string{typo, "--client-cert-auth"}
	c.StartAll()
	checkValue(t, n, "k", "v")
	if doctor := c.Braid("doctor"); doctor.Wait() == 0 || !strings.Contains(doctor.Output(), "misread 2 settings") {
		t.Error(doctor)
	}
}
