// Package server runs a node as a process: it sets up the log, waits for a signal or a failure, stops the node within
// a time limit, and executes the program again for a repair or a new timer slack.
//
// On Linux, importing the package locks the main goroutine to the first thread until Run has set the timer slack.
package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/config/logbudget"
	"braid/cmd/internal/corruption/repair"
	"braid/cmd/internal/server/member/admission"
)

// stopTimeout bounds a graceful stop; after it the process ends anyway. Nothing acknowledged
// depends on a clean stop.
const stopTimeout = 10 * time.Second

// failedStopTimeout bounds the stop of a node that has failed: whoever waits for its engine may
// wait for ever, as Pebble repeats a flush that fails.
const failedStopTimeout = 3 * time.Second

// impatience is how long after the first signal another one means "do not wait". Sooner it is an
// echo: supervisors signal a process and then its whole group.
const impatience = time.Second

// Node is a running node.
type Node interface {
	Done() <-chan error // delivers the error that stopped the node by itself
	Stop(ctx context.Context) error
}

// StartFunc starts a node. Its context lasts until Run returns, unless a signal cancels the start.
type StartFunc func(ctx context.Context, cfg *config.Config) (Node, error)

// Run runs a node until it is told to stop or fails. It returns the signal that stopped the node, or an error, or
// neither if its member was removed. args is the command line, for the log. Call it from the main goroutine.
func Run(p *config.Parsed, args []string, stdout io.Writer, start StartFunc) (os.Signal, error) {
	cfg := p.Config
	// Before anything is opened: it may start the program anew.
	slackErr := allowTimerSlack(cfg.TimerSlack, p.File)
	lg, closeLog, err := cfg.BuildLogger()
	if err != nil {
		return nil, err
	}
	defer closeLog()
	if cfg.LogsToFiles() { // logrotate is often told to send SIGHUP; the files are reopened without it
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	announce(lg, p, args) // in full, however many notices are alike
	lg, flushLog := logbudget.Limit(lg)
	defer flushLog()
	setGRPCLog(cfg.LogLevel, lg)
	if slackErr != nil {
		lg.Warn("failed to set timer slack; CPU usage will be higher", zap.Error(slackErr))
	}
	if err := cfg.Prepare(lg); err != nil {
		return nil, err
	}
	sig, err := serve(cfg, lg, stdout, start)
	if errors.Is(err, repair.ErrRestart) {
		lg.Warn("restarting to repair corrupt data", zap.Error(err))
		blocked := lg.Sync() // the new process would not write the queued lines
		err = fmt.Errorf("%w; failed to restart: %w", err, errors.Join(restart(p), blocked))
	}
	if err != nil {
		if !logsToStderr(cfg) {
			lg.Error("server stopped with an error", zap.Error(err))
		}
		return nil, explain(err, cfg)
	}
	return sig, nil
}

// serve starts the node, says that it is ready, and waits. It returns the signal that asked for
// the stop, or the error that made the node fail, or neither if its member was removed.
func serve(cfg *config.Config, lg *zap.Logger, stdout io.Writer, start StartFunc) (os.Signal, error) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	type started struct {
		s   Node
		err error
	}
	startc := make(chan started, 1)
	go func() {
		s, err := start(ctx, cfg)
		startc <- started{s, err}
	}()
	var s Node
	select {
	case sig := <-signals:
		// Told to stop while still starting, for example while there is no quorum yet, or in the midst
		// of a recovery from a disk that does not answer.
		lg.Info("received signal; shutting down", zap.String("signal", sig.String()))
		cancel()
		return sig, stop(func(ctx context.Context) error {
			if st := <-startc; st.err == nil {
				return st.s.Stop(ctx)
			}
			return nil
		}, lg, signals, stopTimeout)
	case st := <-startc:
		if st.err != nil {
			return nil, st.err
		}
		s = st.s
	}
	ready(cfg, lg, stdout)
	select {
	case err := <-s.Done():
		if errors.Is(err, admission.ErrRemoved) { // etcd's messages and exit status
			lg.Warn("server error", zap.Error(err))
			lg.Warn("data-dir used by this member must be removed")
			return nil, stop(s.Stop, lg, signals, stopTimeout)
		}
		if err == nil {
			err = errors.New("the node stopped by itself")
		}
		if serr := stop(s.Stop, lg, signals, failedStopTimeout); serr != nil {
			err = fmt.Errorf("%w; %w", err, serr)
		}
		return nil, err
	case sig := <-signals:
		lg.Info("received signal; shutting down", zap.String("signal", sig.String()))
		return sig, stop(s.Stop, lg, signals, stopTimeout)
	}
}

// stop calls what stops the node; a second signal ends the wait, and so does the end of its time.
func stop(node func(ctx context.Context) error, lg *zap.Logger, signals <-chan os.Signal, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	// Who respects ctx needs a moment after it.
	over := time.NewTimer(timeout + time.Second)
	defer over.Stop()
	done := make(chan error, 1)
	go func() { done <- node(ctx) }()
	begin := time.Now()
	for {
		select {
		case err := <-done:
			if err != nil {
				return fmt.Errorf("stop: %w", err)
			}
			lg.Info("stopped")
			return nil
		case sig := <-signals:
			if time.Since(begin) >= impatience {
				return fmt.Errorf("stop: cut short by a second signal (%s)", sig)
			}
		case <-over.C:
			return fmt.Errorf("stop: not done after %v; the process ends without it", time.Since(begin).Round(time.Second))
		}
	}
}

// Reraise ends the process by the signal that stopped it, as etcd does, so that a supervisor sees
// why it ended. Otherwise it returns the exit status, which is 0 without a signal, and for process 1:
// the kernel would ignore the signal.
func Reraise(sig os.Signal) int {
	n, ok := sig.(syscall.Signal)
	if !ok || os.Getpid() == 1 {
		return 0
	}
	signal.Reset(n)
	if err := syscall.Kill(os.Getpid(), n); err != nil {
		return 128 + int(n)
	}
	// The signal is delivered to some thread, not necessarily before Kill returns. Should it never
	// arrive, the status is what a shell would have reported.
	<-time.NewTimer(time.Second).C
	return 128 + int(n)
}
