// Package target reports missed speed targets and documented differences from etcd. They fail a suite that is run by
// hand. The release check lists them in its table instead, since they depend on the machine or are known.
package target

import (
	"fmt"
	"io"
	"os"
	"testing"
)

const (
	// Marker precedes the description of a miss in a suite's output.
	Marker = "missed target: "
	// TolerateVariable names the environment variable that, if it is not empty, keeps a miss from failing a suite.
	TolerateVariable = "BRAID_TOLERATE_MISSED_TARGETS"
	// ExitMissed is the status of a program whose only findings are misses. 1 is a failure, and 2 wrong use.
	ExitMissed = 3
)

func tolerated() bool { return os.Getenv(TolerateVariable) != "" }

// Miss reports a miss of a test.
func Miss(t testing.TB, format string, args ...any) {
	t.Helper()
	t.Log(Marker + fmt.Sprintf(format, args...))
	if !tolerated() {
		t.Fail()
	}
}

// Report writes the misses and the failure of a program, and returns its exit status.
func Report(w io.Writer, program string, misses []string, failure error) int {
	for _, miss := range misses {
		fmt.Fprintf(w, "%s: %s%s\n", program, Marker, miss)
	}
	switch {
	case failure != nil:
		fmt.Fprintf(w, "%s: %v\n", program, failure)
		return 1
	case len(misses) > 0 && !tolerated():
		return ExitMissed
	}
	return 0
}
