package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A supervisor is a copy of this program that runs one step. It adopts the step's orphans, so it can end even those
// that have left its process group. It stops the step when its input closes, and so also if the runner is killed.

// supervisorName is the argv[0] that makes this program a supervisor.
const supervisorName = "tiers-supervisor"

// supervised returns the command that runs a script under a supervisor, and a function that stops the script.
func supervised(script string, cleanupTime time.Duration) (cmd *exec.Cmd, stop func(), err error) {
	// This path survives a rebuild of the program during a run.
	cmd = &exec.Cmd{Path: "/proc/self/exe", Args: []string{supervisorName, cleanupTime.String(), script}, Env: os.Environ()}
	// Ctrl-C must reach only the runner. A new session would do too, but Linux then ignores nice between steps.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, nil, err
	}
	return cmd, func() { _ = input.Close() }, nil // the supervisor's exit closes it too
}

func exitIfSupervisor() {
	if os.Args[0] != supervisorName {
		return
	}
	status, err := supervise(os.Args[1], os.Args[2])
	if err != nil {
		fmt.Fprintln(os.Stderr, "failed to supervise the step:", err)
		status = 1
	}
	os.Exit(status)
}

// supervise returns the script's exit status once no descendant is left.
func supervise(cleanupText, script string) (status int, err error) {
	cleanupTime, err := time.ParseDuration(cleanupText)
	if err != nil {
		return 0, err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	childEnded, stop := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(childEnded, syscall.SIGCHLD)
	signal.Notify(stop, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also means that the runner is gone
		stop <- syscall.SIGINT
	}()
	shell := exec.Command("bash", "-c", script)
	shell.Stdout, shell.Stderr, shell.SysProcAttr = os.Stdout, os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	if err := shell.Start(); err != nil {
		return 0, err
	}

	var overdue <-chan time.Time
	// ask tells the step's process group to end, and starts the time for its cleanup.
	ask := func(sig syscall.Signal) {
		_ = syscall.Kill(-shell.Process.Pid, sig) // the group may be empty
		if overdue == nil {
			overdue = time.After(cleanupTime)
		}
	}
	killing := false
	for {
		var wait syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &wait, syscall.WNOHANG, nil)
		switch {
		case errors.Is(err, syscall.ECHILD):
			return status, nil
		case err != nil:
			return 0, err
		case pid == shell.Process.Pid:
			status = shellStatus(wait)
			ask(syscall.SIGTERM) // a script's background jobs ignore SIGINT
			continue
		case pid != 0:
			continue
		}
		if killing {
			if err := killChildren(); err != nil {
				return 0, err
			}
		}
		select {
		case <-childEnded:
		case <-stop:
			ask(syscall.SIGINT) // the suites clean up after Ctrl-C
		case <-overdue:
			killing = true
		}
	}
}

// shellStatus reports a signal as a shell does.
func shellStatus(wait syscall.WaitStatus) int {
	if wait.Signaled() {
		return 128 + int(wait.Signal())
	}
	return wait.ExitStatus()
}

// killChildren kills this process's children, whose own children it then adopts. Their ids cannot be reused
// meanwhile, since the caller has not reaped them.
func killChildren() error {
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return err
	}
	for _, path := range stats {
		stat, err := os.ReadFile(path)
		if err != nil {
			continue // the process has ended
		}
		// The format is "pid (name) state ppid ...", and the name may contain anything.
		process, afterName, _ := strings.CutLast(string(stat), ")")
		fields := strings.Fields(afterName)
		if len(fields) < 2 || fields[1] != strconv.Itoa(os.Getpid()) {
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			return err
		}
		fmt.Fprintf(os.Stderr, "killing process %s), which did not end\n", process)
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			return err
		}
	}
	return nil
}
