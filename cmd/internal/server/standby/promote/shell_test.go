package promote

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckPrograms(t *testing.T) {
	dir := t.TempDir()
	for name, mode := range map[string]os.FileMode{"my switch": 0o700, "plain": 0o600} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"), mode); err != nil {
			t.Fatal(err)
		}
	}
	for script, missing := range map[string]bool{
		"no-such-program braid":                   true,
		"A=1 no-such-program":                     true,
		"echo 'a; b' >&2 && no-such-program":      true,
		"printf x | no-such-program":              true,
		"sh -c true\nno-such-program":             true,
		"DIR/none":                                true,
		"DIR/plain":                               true,
		"'DIR/my switch' braid 2>&1":              false,
		`DIR/my\ switch 'x && no-such-program'`:   false,
		"cd DIR && './my switch'":                 false,
		"PATH=DIR 'my switch'":                    false,
		"f () { true; }; f":                       false,
		"for h in a b; do true; done":             false,
		"test -x DIR/none && DIR/none; true":      false,
		"true || no-such-program":                 false,
		"$(: >DIR/ran)":                           false,
		">DIR/ran true":                           false,
		"cat <<END\nno-such-program\nEND":         false,
		"true # a comment; not a no-such-program": false,
	} {
		if err := checkPrograms(strings.ReplaceAll(script, "DIR", dir)); (err != nil) != missing {
			t.Errorf("%q: %v", script, err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "ran")); err == nil {
		t.Error("the check ran a command")
	}
}
