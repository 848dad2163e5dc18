//go:build linux

package testcluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/proc"
)

// Command is a program that ends with the test at the latest. Its output goes to files, because what it starts can
// outlive it and would keep a pipe open.
type Command struct {
	// Cmd may be changed before Start. Its environment has only PATH.
	Cmd *exec.Cmd
	T   *testing.T
	// Exited is closed when the process has ended.
	Exited chan struct{}

	program *proc.Program
	bounds  Bounds
	dir     string
	stdin   io.WriteCloser
}

// Prepare returns a command that has not started.
func (b Bounds) Prepare(t *testing.T, bin string, args ...string) *Command {
	ctx := t.Context()
	if b.Command > 0 {
		ctx = Within(t, b.Command)
	}
	cmd := exec.CommandContext(ctx, bin, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	return &Command{Cmd: cmd, T: t, Exited: make(chan struct{}), bounds: b, dir: t.TempDir()}
}

// Run starts a command.
func (b Bounds) Run(t *testing.T, bin string, args ...string) *Command {
	t.Helper()
	return b.Prepare(t, bin, args...).Start()
}

// Start starts a prepared command.
func (c *Command) Start() *Command {
	c.T.Helper()
	stdout := Value(os.Create(filepath.Join(c.dir, "stdout")))(c.T)
	defer stdout.Close()
	c.Cmd.Stdout = cmp.Or(c.Cmd.Stdout, io.Writer(stdout))
	stderr := Value(os.Create(filepath.Join(c.dir, "stderr")))(c.T)
	c.stdin = Value(c.Cmd.StdinPipe())(c.T)
	c.program = Value(proc.Supervise(c.Cmd, stderr))(c.T)
	go func() {
		<-c.program.Exited()
		close(c.Exited)
	}()
	c.T.Cleanup(func() { <-c.Exited })
	return c
}

func (c *Command) read(name string) string {
	return string(Value(os.ReadFile(filepath.Join(c.dir, name)))(c.T))
}

// Stdout returns the standard output so far.
func (c *Command) Stdout() string { return c.read("stdout") }

// Stderr returns the standard error so far.
func (c *Command) Stderr() string { return c.read("stderr") }

// Output returns Stdout followed by Stderr.
func (c *Command) Output() string { return c.Stdout() + c.Stderr() }

func (c *Command) line() string {
	return filepath.Base(c.Cmd.Path) + " " + strings.Join(c.Cmd.Args[1:], " ")
}

func (c *Command) String() string { return c.line() + "\n" + c.Output() }

// Done reports whether the process has ended.
func (c *Command) Done() bool { return !c.program.Running() }

// AwaitOutput waits until the command has printed a text.
func (c *Command) AwaitOutput(text string) *Command {
	c.T.Helper()
	c.bounds.Eventually(c.T, fmt.Sprintf("waiting for %q", text), func(context.Context) error {
		if !strings.Contains(c.Output(), text) {
			return errors.New(c.String())
		}
		return nil
	})
	return c
}

// Type sends a line to the command's input.
func (c *Command) Type(line string) *Command {
	c.T.Helper()
	Must(c.T, ErrOf(fmt.Fprintln(c.stdin, line)))
	return c
}

// Signal does nothing if the process has ended.
func (c *Command) Signal(sig os.Signal) *Command {
	c.T.Helper()
	Must(c.T, c.program.Signal(sig))
	return c
}

// Wait ends the input, and returns the exit status, or -1 after a signal.
func (c *Command) Wait() int {
	_ = c.stdin.Close() // the exit closes it too
	return c.program.ExitCode()
}

// Result waits and returns the standard output. After a failure, the error includes the standard error.
func (c *Command) Result() (stdout string, err error) {
	if c.Wait() != 0 {
		err = fmt.Errorf("%s: %s\n%s", c.line(), c.Cmd.ProcessState, c.Stderr())
	}
	return c.Stdout(), err
}

// Text returns the standard output of a command that must succeed.
func (c *Command) Text() string {
	c.T.Helper()
	stdout, err := c.Result()
	if err != nil {
		c.T.Fatalf("%v%s", err, stdout)
	}
	return stdout
}

// Decode waits and parses the standard output as JSON. It ignores the exit status, by which a report may name a problem.
func (c *Command) Decode(into any) error {
	stdout, runErr := c.Result()
	if err := json.Unmarshal([]byte(stdout), into); err != nil {
		return errors.Join(runErr, fmt.Errorf("%w: %s", err, stdout))
	}
	return nil
}

// Exits checks the exit status, and that the output matches all patterns. It logs the output.
func (c *Command) Exits(status int, patterns ...string) (stdout string) {
	c.T.Helper()
	if got := c.Wait(); got != status {
		c.T.Fatalf("want exit status %d, got %d: %s", status, got, c)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(c.Output()) {
			c.T.Errorf("the output does not match %q", pattern)
		}
	}
	c.T.Log(c)
	return c.Stdout()
}

// Succeeds is Exits with status 0.
func (c *Command) Succeeds(patterns ...string) string {
	c.T.Helper()
	return c.Exits(0, patterns...)
}

// Fails is Exits with status 1.
func (c *Command) Fails(patterns ...string) string {
	c.T.Helper()
	return c.Exits(1, patterns...)
}

// PeakRSS returns the highest resident memory of the process so far, or 0 once it has ended. The peak in its exit
// status would include the memory of the test.
func (c *Command) PeakRSS() (bytes int64) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.Cmd.Process.Pid))
	_, kib, _ := strings.Cut(string(status), "VmHWM:")
	_, _ = fmt.Sscan(kib, &bytes) // an ended process has no such line
	return bytes << 10
}

// WaitForPeakRSS samples PeakRSS until the process has ended, and returns the highest value.
func (c *Command) WaitForPeakRSS() (peak int64) {
	for {
		select {
		case <-c.Exited:
			return peak
		case <-time.After(20 * time.Millisecond):
			peak = max(peak, c.PeakRSS())
		}
	}
}
