package main

import (
	"io"
	"strings"
	"testing"
)

func TestShellCompletion(t *testing.T) {
	for line, want := range map[string]string{"regi": "region", "region expl": "explain", "--single-group --name m --data-d": "--data-dir"} {
		var out strings.Builder
		status := runCommand(strings.Fields("__complete "+line), &out, io.Discard)
		if status != exitOK || !strings.HasPrefix(out.String(), want+"\t") {
			t.Errorf("%q: status %d and %q, want %s", line, status, &out, want)
		}
	}
}
