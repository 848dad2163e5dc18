package cluster

import (
	"slices"
	"strings"
	"testing"
)

func TestEachNodeHasItsOwnAuditLog(t *testing.T) {
	for given, want := range map[string]string{
		"--audit-log=/var/log/audit.log":     "--audit-log=/var/log/audit.n2.log",
		"--audit-log a.d/audit --name x":     "--audit-log a.d/audit.n2 --name x",
		"-audit-log=a --audit-log b":         "-audit-log=a.n2 --audit-log b.n2",
		"--audit-log=stdout":                 "--audit-log=stdout",
		"--audit-log=/dev/stderr":            "--audit-log=/dev/stderr",
		"--audit-log=.":                      "--audit-log=.",
		"--audit-log=absent/":                "--audit-log=absent/",
		"--audit-log=":                       "--audit-log=",
		"--zone audit-log --log-level=debug": "--zone audit-log --log-level=debug",
	} {
		s, err := plan(Options{Dir: t.TempDir(), Nodes: 2, BasePort: 2379, Args: strings.Fields(given)})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(s.args("dir", &s.Nodes[1]), " "); !strings.HasSuffix(got, " "+want) {
			t.Errorf("%s became %s, want %s", given, got, want)
		}
		if !slices.Equal(s.Args, strings.Fields(given)) {
			t.Errorf("the saved flags became %q", s.Args)
		}
	}
}
