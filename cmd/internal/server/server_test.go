package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
)

// TestMain lets the test binary play a server whose node does nothing, or never finishes its start.
func TestMain(m *testing.M) {
	how := os.Getenv("BRAID_TEST_NODE")
	if how == "" {
		os.Exit(m.Run())
	}
	playStart()
	sig, err := playServer(how)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(Reraise(sig))
}

func playServer(how string) (os.Signal, error) {
	p, err := config.Parse(os.Args[1:], os.Environ())
	if err != nil {
		return nil, err
	}
	return Run(p, os.Args[1:], os.Stdout, func(ctx context.Context, _ *config.Config) (Node, error) {
		switch how {
		case "no quorum":
			fmt.Fprintln(os.Stderr, "starting")
			<-ctx.Done()
			return nil, ctx.Err()
		case "hangs":
			fmt.Fprintln(os.Stderr, "starting")
			select {}
		}
		return idleNode{}, nil
	})
}

type idleNode struct{}

func (idleNode) Done() <-chan error { return nil }

func (idleNode) Stop(context.Context) error { return nil }

// program runs the test binary as a server.
func program(t *testing.T, how string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// What should have ended must not hang the tests.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, exe, args...)
	cmd.Env = append(os.Environ(), "BRAID_TEST_NODE="+how)
	cmd.Dir = t.TempDir()
	return cmd
}

// startUntil starts a program, returns when it has said something, and gives what else it says; all
// of it goes into stderr too.
func startUntil(t *testing.T, cmd *exec.Cmd, stderr io.Writer, words string) io.Reader {
	t.Helper()
	pipe, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	out := io.TeeReader(pipe, stderr)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() && !strings.Contains(lines.Text(), words) {
	}
	return out
}

// TestSignals starts the program, waits for what it prints, and stops it: it must end by the
// signal itself, also while it is still starting.
func TestSignals(t *testing.T) {
	for _, tc := range []struct {
		how, wait string
		sig       syscall.Signal
	}{
		{"idle", "braid is ready: clients connect to http://localhost:2379", syscall.SIGTERM},
		{"idle", "braid is ready", syscall.SIGINT},
		{"no quorum", "starting", syscall.SIGTERM},
	} {
		cmd := program(t, tc.how)
		var stdout, stderr strings.Builder
		cmd.Stdout = &stdout
		out := startUntil(t, cmd, &stderr, tc.wait)
		for range 2 { // the second one is an echo
			if err := cmd.Process.Signal(tc.sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
				t.Fatal(err)
			}
		}
		if _, err := io.Copy(io.Discard, out); err != nil {
			t.Fatal(err)
		}
		err := cmd.Wait()
		ws, ok := cmd.ProcessState.Sys().(syscall.WaitStatus)
		ended := ok && ws.Signaled() && ws.Signal() == tc.sig
		if signal.Ignored(tc.sig) {
			// A shell's background job is born deaf to SIGINT, and so is what it starts: the signal is
			// heeded, but nobody dies by it.
			ended = ok && ws.ExitStatus() == 128+int(tc.sig)
		}
		if !ended {
			t.Errorf("%s, %s: ended with %v, want by the signal\n%s", tc.how, tc.sig, err, stderr.String())
		}
		if tc.how == "idle" && !strings.Contains(stderr.String(), `"msg":"ready to serve client requests"`) {
			t.Errorf("harnesses look for etcd's words in:\n%s", stderr.String())
		}
		if stdout.Len() > 0 {
			t.Errorf("programs that read both streams expect log entries only, stdout has %q", stdout.String())
		}
	}
}

// TestSecondSignal: a node whose start hangs ends when it is told a second time.
func TestSecondSignal(t *testing.T) {
	cmd := program(t, "hangs")
	var stderr strings.Builder
	out := startUntil(t, cmd, &stderr, "starting")
	ended := make(chan error, 1)
	go func() {
		_, err := io.Copy(io.Discard, out)
		ended <- errors.Join(err, cmd.Wait())
	}()
	again, late := time.NewTicker(100*time.Millisecond), time.NewTimer(time.Minute)
	defer again.Stop()
	defer late.Stop()
	for {
		select {
		case <-again.C:
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
				t.Fatal(err)
			}
			continue
		case <-late.C:
			if err := cmd.Process.Kill(); err != nil {
				t.Error(err)
			}
			<-ended
		case <-ended:
		}
		break
	}
	if got := cmd.ProcessState.ExitCode(); got != 1 || !strings.Contains(stderr.String(), "cut short by a second signal") {
		t.Errorf("status %d\n%s", got, stderr.String())
	}
}

// blockedWriter is a pipe that nobody reads until release is closed.
type blockedWriter struct {
	release <-chan struct{}
	lines   chan<- string
}

func (w blockedWriter) Write(b []byte) (int, error) {
	<-w.release
	w.lines <- string(b)
	return len(b), nil
}

func TestBlockedStdoutDoesNotDelayReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Setenv("NOTIFY_SOCKET", "")
		release, lines := make(chan struct{}), make(chan string, 1)
		var returned atomic.Bool
		go func() {
			ready(&config.Config{LogOutputs: []string{"braid.log"}}, zap.NewNop(), blockedWriter{release, lines})
			returned.Store(true)
		}()
		synctest.Wait()
		if !returned.Load() {
			t.Error("the init system and the signals wait for standard output")
		}
		close(release)
		if line := <-lines; !strings.HasPrefix(line, "braid is ready") {
			t.Errorf("standard output got %q", line)
		}
	})
}

func TestFullDiskIsExplained(t *testing.T) {
	for cause, want := range map[syscall.Errno]string{syscall.ENOSPC: "plus the size of /data/wal", syscall.EDQUOT: "Do not delete"} {
		if err := explain(cause, &config.Config{DataDir: "/data"}); !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
