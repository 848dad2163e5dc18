package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"braid/cmd/tests/target"
)

// runner runs the steps of one tier.
type runner struct {
	root, dir                     string // the repository, and the directory of results and logs
	cleanupTime, progressInterval time.Duration

	mu      sync.Mutex // guards these while steps run
	out     io.Writer
	results results
}

// runAll continues after a step that does not pass. It returns an error only if it cannot run or record steps.
func (r *runner) runAll(ctx context.Context, steps []step) error {
	// An earlier result must not outlive an interrupted attempt to replace it.
	for _, s := range steps {
		delete(r.results, s.Name)
	}
	if err := r.results.write(r.dir); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	var beside lanes
	for i, s := range steps {
		start := func() error {
			if ctx.Err() != nil {
				return nil
			}
			r.printf("== [%d/%d] %s, after %s\n", i+1, len(steps), s.Name, time.Since(began).Round(time.Second))
			err := r.run(ctx, s)
			if err != nil {
				cancel()
			}
			return err
		}
		if s.Lane != "" {
			beside.add(s.Lane, start)
			continue
		}
		if s.Alone {
			if err := beside.wait(); err != nil {
				return err
			}
		}
		if err := start(); err != nil {
			return errors.Join(err, beside.wait())
		}
	}
	err := beside.wait()
	r.printf("== ended after %s\n", time.Since(began).Round(time.Second))
	return err
}

func (r *runner) printf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, format, args...)
}

func (r *runner) record(s step, res result) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results[s.Name] = res
	return r.results.write(r.dir)
}

func (r *runner) logPath(s step) string { return filepath.Join(r.dir, s.Name+".log") }

func (r *runner) readLog(s step) (*stepLog, error) {
	text, err := os.ReadFile(r.logPath(s))
	return parseLog(string(text)), err
}

func (r *runner) run(ctx context.Context, s step) error {
	commit, err := r.commitOf(s)
	if err != nil {
		return err
	}
	res := result{Outcome: unfinished, Commit: commit}
	if err := r.record(s, res); err != nil {
		return err
	}
	began := time.Now()
	state, stopped, err := r.execute(ctx, s)
	if err != nil {
		return fmt.Errorf("failed to run %s: %w", s.Name, err)
	}
	res.Time, res.CPU = time.Since(began), state.UserTime()+state.SystemTime()
	log, err := r.readLog(s)
	if err != nil {
		return err
	}
	res.Outcome, res.Remarks = judge(s, state.ExitCode(), stopped, log)
	commit, err = r.commitOf(s)
	if err != nil {
		return err
	}
	if commit != res.Commit {
		res.Commit += thenCommit + commit
	}
	excerpt := ""
	if res.Outcome != passed && res.Outcome != unfinished {
		excerpt = log.excerpt()
	}
	r.printf("%s%s: %s after %s\n", excerpt, s.Name, res.Outcome, seconds(res.Time))
	return r.record(s, res)
}

// execute returns when all processes of the step have ended. stopped is the outcome if the runner ended them.
func (r *runner) execute(ctx context.Context, s step) (state *os.ProcessState, stopped outcome, err error) {
	log, err := os.Create(r.logPath(s))
	if err != nil {
		return nil, "", err
	}
	defer log.Close() // only the step writes to it
	cmd, stop, err := supervised(s.script(), r.cleanupTime)
	if err != nil {
		return nil, "", err
	}
	cmd.Dir, cmd.Stdout, cmd.Stderr = r.root, log, log
	// The flags and variables of a make that started the runner must not reach the steps' own.
	cmd.Env = append(cmd.Env, "MAKEFLAGS=--no-print-directory", "ARGS=")
	if s.tier != ci {
		cmd.Env = append(cmd.Env, target.TolerateVariable+"=1")
	}
	if err := cmd.Start(); err != nil {
		return nil, "", err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	began, interrupt, limit := time.Now(), ctx.Done(), time.After(s.Limit.Duration)
	progress := time.Tick(r.progressInterval)
	for {
		select {
		case err := <-exited:
			if cmd.ProcessState == nil {
				return nil, "", err
			}
			return cmd.ProcessState, stopped, nil
		case <-progress:
			r.showProgress(s, time.Since(began))
			continue
		case <-interrupt:
			stopped = unfinished
		case <-limit:
			stopped = timedOut
		}
		interrupt, limit = nil, nil
		r.printf("stopping %s, which may take %s\n", s.Name, r.cleanupTime)
		stop()
	}
}

func (r *runner) showProgress(s step, elapsed time.Duration) {
	log, err := r.readLog(s)
	last := log.lastLine()
	if err != nil {
		last = err.Error()
	}
	r.printf("   %s, %s of at most %s: %s\n", s.Name, seconds(elapsed), s.Limit, brief(last))
}

func judge(s step, status int, stopped outcome, log *stepLog) (o outcome, remarks []string) {
	gaps := log.gaps(s.Skips)
	switch {
	case stopped != "":
		o = stopped
	case status == exitUnmetNeed:
		o, remarks = couldNotRun, []string{log.lastLine()}
	case status != 0:
		o, remarks = failed, log.failures()
		if len(remarks) == 0 {
			remarks = []string{fmt.Sprintf("exit status %d: %s", status, log.lastLine())}
		}
	case len(gaps) > 0:
		o, remarks = incomplete, gaps
	default:
		o = passed
	}
	remarks = slices.Concat(remarks, log.remarks(s.Remarks))
	for i := range remarks {
		remarks[i] = brief(remarks[i])
	}
	return o, remarks
}
