package config

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestEtcdDefaultDir(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"new.etcd/member", "own.etcd/member", "own.braid/wal", "empty.etcd", "blank.etcd/member", "blank.braid"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for args, want := range map[string]string{
		"--name=new": "refused", "--name=blank": "refused", "--name=own": "warned", "--name=empty": "", "--name=other": "",
		"--name=new --data-dir=new.braid": "", "--name=new --data-dir=new.etcd": "",
	} {
		got := ""
		advises := func(text string) bool { return strings.Contains(text, "start with --data-dir=") }
		switch p, err := Parse(strings.Fields(args), nil); {
		case err != nil && advises(err.Error()):
			got = "refused"
		case err != nil:
			t.Fatal(err)
		case slices.ContainsFunc(p.Notices, func(n Notice) bool { return advises(n.Text) }):
			got = "warned"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}
