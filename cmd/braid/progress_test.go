package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/background"
)

func TestProgressSaysWhyWorkIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		report, heldBack, finish := showPacedProgress(&out, "comparing")
		defer finish()
		for done, cause := range []background.Cause{background.CPU, "a cause of a later release", ""} {
			time.Sleep(time.Minute)
			heldBack(cause)
			report(int64(done), 10)
		}
		const want = "comparing: 0% (held back because a member's CPUs are busy)\n" +
			"comparing: 10% (held back to leave room for clients)\n" +
			"comparing: 20%\n"
		if out.String() != want {
			t.Errorf("the progress is:\n%s", &out)
		}
	})
}
