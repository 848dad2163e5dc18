package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// command is a started braid command. Its output goes to files, because what a switch command starts can outlive it
// and would keep a pipe open.
type command struct {
	*exec.Cmd
	t      *testing.T
	dir    string
	stdin  io.WriteCloser
	exited chan struct{}
}

// run starts braid against the running nodes. args begins with the two words of the command.
func (c *cluster) run(args ...string) *command {
	c.t.Helper()
	flags := withDefaults(args[2:], "--endpoints="+strings.Join(urls(c.running()), ","), "--user="+root)
	if c.certs != nil {
		flags = append(flags, "--cacert="+c.certs.cert, "--cert="+c.certs.cert, "--key="+c.certs.key)
	}
	return startCommand(c.t, slices.Concat(args[:2], flags)...)
}

// withDefaults adds the flags that args lacks. Repeating a flag would not do, since lists add up.
func withDefaults(args []string, defaults ...string) []string {
	args = slices.Clone(args)
	for _, flag := range defaults {
		name, _, _ := strings.Cut(flag, "=")
		if !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, name+"=") }) {
			args = append(args, flag)
		}
	}
	return args
}

func startCommand(t *testing.T, args ...string) *command {
	t.Helper()
	bin, err := braidBin()
	must(t, err)
	cmd := &command{t: t, Cmd: exec.CommandContext(within(t, 3*timeout), bin, args...), dir: t.TempDir(), exited: make(chan struct{})}
	stdout, err := os.Create(filepath.Join(cmd.dir, "stdout"))
	must(t, err)
	defer stdout.Close()
	stderr, err := os.Create(filepath.Join(cmd.dir, "stderr"))
	must(t, err)
	defer stderr.Close()
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"PATH=" + os.Getenv("PATH")}, stdout, stderr
	cmd.stdin, err = cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	go func() {
		defer close(cmd.exited)
		_ = cmd.Wait() // ProcessState has the outcome
	}()
	t.Cleanup(func() { <-cmd.exited })
	return cmd
}

func (s *standby) promote(flags ...string) *command {
	s.t.Helper()
	return s.run(append([]string{"standby", "promote", "--yes"}, flags...)...)
}

// promoteNow is a cut-over without clients to switch.
func (s *standby) promoteNow(flags ...string) *command {
	s.t.Helper()
	return s.promote(append(flags, "--switch-command=true")...)
}

func (cmd *command) read(name string) string {
	text, err := os.ReadFile(filepath.Join(cmd.dir, name))
	must(cmd.t, err)
	return string(text)
}

func (cmd *command) stdout() string { return cmd.read("stdout") }

func (cmd *command) output() string { return cmd.stdout() + cmd.read("stderr") }

func (cmd *command) String() string {
	return fmt.Sprintf("braid %s\n%s", strings.Join(cmd.Args[1:], " "), cmd.output())
}

func (cmd *command) done() bool {
	select {
	case <-cmd.exited:
		return true
	default:
		return false
	}
}

func (cmd *command) awaitOutput(text string) *command {
	cmd.t.Helper()
	eventually(cmd.t, "waiting for "+text, func(context.Context) error {
		if !strings.Contains(cmd.output(), text) {
			return errors.New(cmd.String())
		}
		return nil
	})
	return cmd
}

func (cmd *command) signal(sig os.Signal) *command {
	cmd.t.Helper()
	if err := cmd.Process.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
		must(cmd.t, err)
	}
	return cmd
}

// wait ends the input, and returns the exit status, or -1 after a signal.
func (cmd *command) wait() int {
	cmd.stdin.Close()
	<-cmd.exited
	return cmd.ProcessState.ExitCode()
}

// exits checks the exit status, and that the output matches all patterns.
func (cmd *command) exits(status int, patterns ...string) (stdout string) {
	cmd.t.Helper()
	if got := cmd.wait(); got != status {
		cmd.t.Fatalf("want exit status %d, got %d: %s", status, got, cmd)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(cmd.output()) {
			cmd.t.Errorf("the output does not match %q: %s", pattern, cmd)
		}
	}
	cmd.t.Log(cmd)
	return cmd.stdout()
}

func (cmd *command) succeeds(patterns ...string) string {
	cmd.t.Helper()
	return cmd.exits(0, patterns...)
}

func (cmd *command) fails(patterns ...string) string {
	cmd.t.Helper()
	return cmd.exits(1, patterns...)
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
	must(t, os.WriteFile(filepath.Join(h.dir, "hook"), []byte(hookScript), 0o600))
	return h
}

// script runs the hook as a child of the command's shell.
func (h hook) script() string { return fmt.Sprintf("sh '%s/hook' || exit $?", h.dir) }

func (h hook) started() bool {
	_, err := os.Stat(filepath.Join(h.dir, "started"))
	return err == nil
}

// await waits until cmd has started the hook.
func (h hook) await(cmd *command) {
	h.t.Helper()
	eventually(h.t, "waiting for the switch command", func(context.Context) error {
		if done := cmd.done(); h.started() {
			return nil
		} else if done {
			h.t.Fatalf("the switch command was not run: %s", cmd)
		}
		return errors.New(cmd.String())
	})
}

func (h hook) exit(status int) hook {
	h.t.Helper()
	must(h.t, os.WriteFile(filepath.Join(h.dir, "status"), fmt.Append(nil, status), 0o600))
	return h
}

// checkEnded checks that an abandoned switch command cannot switch clients later.
func (h hook) checkEnded() {
	h.t.Helper()
	pid, err := os.ReadFile(filepath.Join(h.dir, "pid"))
	must(h.t, err)
	eventually(h.t, "the end of the switch command", func(context.Context) error {
		// An orphan that nobody has reaped yet has no command line.
		if line, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/cmdline"); err == nil && strings.Contains(string(line), h.dir) {
			return fmt.Errorf("it still runs as process %s", pid)
		}
		return nil
	})
}

// cutover is a promote command that has reached its switch command.
type cutover struct {
	*command
	to, back hook
}

func (s *standby) beginCutover(flags ...string) cutover {
	s.t.Helper()
	c := s.startCutover(flags...)
	c.to.await(c.command)
	return c
}

func (s *standby) startCutover(flags ...string) cutover {
	s.t.Helper()
	c := cutover{to: newHook(s.t), back: newHook(s.t).exit(0)}
	// Faults in the switch command take time on a busy machine.
	c.command = s.promote(withDefaults(flags, "--switch-command="+c.to.script(), "--switch-back-command="+c.back.script(), "--fence-timeout="+timeout.String())...)
	return c
}

// checkAborted checks that the command fails, and has switched clients back.
func (c cutover) checkAborted(patterns ...string) {
	c.t.Helper()
	c.fails(patterns...)
	if !c.back.started() {
		c.t.Errorf("the switch-back command was not run: %s", c.command)
	}
	c.to.checkEnded()
}
