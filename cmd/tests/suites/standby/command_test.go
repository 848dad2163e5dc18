package standby

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func (s *standby) promote(flags ...string) *tc.Command {
	s.T.Helper()
	return s.Braid(append([]string{"standby", "promote", "--yes"}, flags...)...)
}

// promoteNow is a cut-over without clients to switch.
func (s *standby) promoteNow(flags ...string) *tc.Command {
	s.T.Helper()
	return s.promote(append(flags, "--switch-command=true")...)
}

// hook is a switch command that waits for the test to give it an exit status. A cut-over is then held with the source
// fenced and the standby not yet promoted.
type hook struct {
	t   *testing.T
	dir string
}

// hookScript ends with the test at the latest, which removes its directory.
const hookScript = `dir=$(dirname "$0")
echo $$ >"$dir/pid"
: >"$dir/started"
while [ -d "$dir" ] && [ ! -s "$dir/status" ]; do sleep 0.05; done
exit "$(cat "$dir/status")"
`

func newHook(t *testing.T) hook {
	h := hook{t, t.TempDir()}
	tc.Must(t, os.WriteFile(filepath.Join(h.dir, "hook"), []byte(hookScript), 0o600))
	return h
}

// script runs the hook as a child of the command's shell.
func (h hook) script() string { return fmt.Sprintf("sh '%s/hook' || exit $?", h.dir) }

func (h hook) started() bool {
	_, err := os.Stat(filepath.Join(h.dir, "started"))
	return err == nil
}

// await waits until cmd has started the hook.
func (h hook) await(cmd *tc.Command) {
	h.t.Helper()
	bounds.Eventually(h.t, "waiting for the switch command", func(context.Context) error {
		if done := cmd.Done(); h.started() {
			return nil
		} else if done {
			h.t.Fatalf("the switch command was not run: %s", cmd)
		}
		return errors.New(cmd.String())
	})
}

func (h hook) exit(status int) hook {
	h.t.Helper()
	tc.Must(h.t, os.WriteFile(filepath.Join(h.dir, "status"), fmt.Append(nil, status), 0o600))
	return h
}

// checkEnded checks that an abandoned switch command cannot switch clients later.
func (h hook) checkEnded() {
	h.t.Helper()
	pid, err := os.ReadFile(filepath.Join(h.dir, "pid"))
	tc.Must(h.t, err)
	bounds.Eventually(h.t, "the end of the switch command", func(context.Context) error {
		// An orphan that nobody has reaped yet has no command line.
		if line, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/cmdline"); err == nil && strings.Contains(string(line), h.dir) {
			return fmt.Errorf("it still runs as process %s", pid)
		}
		return nil
	})
}

// cutover is a promote command that has reached its switch command.
type cutover struct {
	*tc.Command
	to, back hook
}

func (s *standby) beginCutover(flags ...string) cutover {
	s.T.Helper()
	c := s.startCutover(flags...)
	c.to.await(c.Command)
	return c
}

func (s *standby) startCutover(flags ...string) cutover {
	s.T.Helper()
	c := cutover{to: newHook(s.T), back: newHook(s.T).exit(0)}
	// Faults in the switch command take time on a busy machine.
	c.Command = s.promote(tc.WithDefaults(flags, "--switch-command="+c.to.script(), "--switch-back-command="+c.back.script(), "--fence-timeout="+timeout.String())...)
	return c
}

// checkAborted checks that the command fails, and has switched clients back.
func (c cutover) checkAborted(patterns ...string) {
	c.T.Helper()
	c.Fails(patterns...)
	if !c.back.started() {
		c.T.Errorf("the switch-back command was not run: %s", c.Command)
	}
	c.to.checkEnded()
}
