package compare

import (
	"os/exec"
	"testing"
	"time"
)

func TestProcessesInheritTimerSlack(t *testing.T) {
	var out []byte
	read := func() (err error) { out, err = exec.Command("cat", "/proc/self/timerslack_ns").Output(); return err }
	if err := read(); err != nil {
		t.Skip("this kernel does not show timer slack:", err)
	}
	for _, slack := range []time.Duration{3 * time.Millisecond, 0} {
		if err := withTimerSlack(slack, read); err != nil || (string(out) == "3000000\n") != (slack != 0) {
			t.Errorf("slack %s: %q, %v", slack, out, err)
		}
	}
}
