package main

import (
	"flag"
	"os"
	"strings"
	"testing"

	"braid/cmd/internal/testonly/reference"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the reference of the commands")

const (
	referencePath = "../../docs/operations/commands.md"
	referenceHead = `# Commands

<!-- Generated from the commands' help by: cmd/dist/go test ./cmd/braid -run TestReference -rewrite -->

This page has the text of ` + "`braid COMMAND --help`" + ` for every command. Without a command, braid runs a node; see [configuration](configuration.md) for those flags. Keys, members, users and alarms are managed with etcdctl.

`
)

func TestReferenceIsCurrent(t *testing.T) {
	t.Setenv("TMPDIR", "/tmp") // the default of a flag
	want := referenceHead + reference.Markdown(rootCommand())
	if *rewrite {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) == want {
		return
	}
	t.Errorf("%s is outdated; run: cmd/dist/go test ./cmd/braid -run TestReference -rewrite", referencePath)
	for line := range strings.Lines(want) {
		if !strings.Contains(string(got), line) {
			t.Logf("it lacks: %s", line)
		}
	}
}
