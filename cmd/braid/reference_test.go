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

` + "`braid COMMAND --help`" + ` explains each command, and gives the meaning and default of its flags. Without a command, braid runs a node; see [configuration](configuration.md) for those flags. Keys, members, users and alarms are managed with etcdctl.
`
)

var referenceOptions = reference.Options{
	CommonFlags: []string{"endpoints", "cacert", "cert", "key", "insecure-skip-tls-verify", "user", "password",
		"command-timeout", "dial-timeout", "write-out"},
	WithoutFlags: []string{"bench"},
}

func TestReferenceIsCurrent(t *testing.T) {
	common := "\nMost commands that contact a cluster take these flags of etcdctl: `--" +
		strings.Join(referenceOptions.CommonFlags, "`, `--") + "` (also `-o` and `-w`). " +
		"The lists below leave them out, and the flags of `braid bench` too. " +
		"In `braid history` and `braid restore`, `--key` also [selects keys](undo.md#select-keys).\n"
	want := referenceHead + common + reference.Markdown(rootCommand(), referenceOptions)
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
