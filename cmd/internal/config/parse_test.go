package config

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestWarnsOfEtcdDefaultDir(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.Mkdir("n1.etcd", 0o700); err != nil {
		t.Fatal(err)
	}
	for args, want := range map[string]bool{"--name=n1": true, "--name=n2": false, "--name=n1 --data-dir=n1.braid": false} {
		notices := parse(t, strings.Fields(args)).Notices
		if got := slices.ContainsFunc(notices, func(n Notice) bool { return strings.Contains(n.Text, "start with --data-dir=") }); got != want {
			t.Errorf("%s: warned = %t, want %t", args, got, want)
		}
	}
}
