package proc_test

import (
	"bytes"
	"context"
	"errors"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func TestSuperviseLogsOnlyUndirectedOutput(t *testing.T) {
	var stdout, log bytes.Buffer
	cmd := exec.Command("sh", "-c", "echo out; echo err >&2; exit 3")
	cmd.Stdout = &stdout
	p := tc.Value(proc.Supervise(cmd, proc.KeepOpen(&log)))(t)
	if p.Wait() == nil || p.ExitCode() != 3 {
		t.Errorf("got %v and exit code %d, want an error and 3", p.Wait(), p.ExitCode())
	}
	if stdout.String() != "out\n" || log.String() != "err\n" {
		t.Errorf("stdout is %q, and the log %q", &stdout, &log)
	}
	tc.Must(t, p.Kill())
}

func TestEndKillsAProcessThatOutlastsItsSignal(t *testing.T) {
	for sig, want := range map[syscall.Signal]error{syscall.SIGTERM: nil, syscall.SIGCONT: context.DeadlineExceeded} {
		p := tc.Value(proc.Supervise(exec.Command("sleep", "600"), proc.KeepOpen(t.Output())))(t)
		limit := time.Minute
		if want != nil {
			limit = 10 * time.Millisecond
		}
		err := p.End(tc.Within(t, limit), sig)
		if !errors.Is(err, want) || p.Running() {
			t.Errorf("%v: got %v and running=%v, want %v and an exit", sig, err, p.Running(), want)
		}
	}
}
