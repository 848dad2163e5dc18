package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

type outcome string

const (
	passed      outcome = "passed"
	failed      outcome = "FAILED"
	timedOut    outcome = "TIMED OUT"
	couldNotRun outcome = "COULD NOT RUN" // a need was not met
	incomplete  outcome = "INCOMPLETE"    // tests that should have run did not
	unfinished  outcome = "unfinished"    // still running, or interrupted
	outdated    outcome = "outdated"      // passed, but something that can affect the step has changed since
	notStarted  outcome = "not started"
)

// result is the latest run of a step.
type result struct {
	Outcome   outcome
	Commit    string
	Time, CPU time.Duration
	Remarks   []string
}

// results are kept by the step's name.
type results map[string]result

const resultsFile = "results.json"

func readResults(dir string) (results, error) {
	path, all := filepath.Join(dir, resultsFile), results{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	} else if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, fmt.Errorf("failed to read %s: %w", path, err)
	}
	return all, nil
}

// write replaces the file atomically.
func (all results) write(dir string) error {
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(dir, resultsFile)
	if err := os.WriteFile(path+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func (all results) of(s step) result {
	if r, ok := all[s.Name]; ok {
		return r
	}
	return result{Outcome: notStarted}
}

func (all results) notPassed(steps []step) []step {
	return slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return all.of(s).Outcome == passed })
}

func (all results) requirePassed(steps []step) error {
	if left := all.notPassed(steps); len(left) > 0 {
		return fmt.Errorf("not passed: %s", names(left))
	}
	return nil
}

// lock creates the directory, and keeps a second run out of it.
func lock(dir string) (unlock func() error, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	file, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("another run uses %s: %w", dir, err), file.Close())
	}
	return file.Close, nil
}
