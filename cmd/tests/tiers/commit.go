package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const (
	// replaced precedes, in a commit's name, whatever replaces a part of that commit.
	replaced = "+"
	// thenCommit joins the two commits of a step during which the checkout changed.
	thenCommit = ", then "
)

var binaryVariables = []string{"BRAID_BIN", "BRAID_RECORDING_BIN", "BRAID_RELEASED_BIN"}

func (r *runner) head() (string, error) {
	head, err := r.git("rev-parse", "--short=8", "HEAD")
	return strings.TrimSpace(head), err
}

// commitOf names what a step tests: the checked-out commit, and whatever replaces a part of it that the step uses.
func (r *runner) commitOf(s step) (string, error) {
	commit, err := r.head()
	if err != nil {
		return "", err
	}
	changed, err := r.changedSince(commit, s)
	if changed {
		commit += replaced + "changes"
	}
	return commit + replacedBinaries(), err
}

// replacedBinaries returns the part of a commit's name that lists the variables by which suites run other binaries.
func replacedBinaries() (suffix string) {
	for _, variable := range binaryVariables {
		if os.Getenv(variable) != "" {
			suffix += replaced + variable
		}
	}
	return suffix
}

// changedSince reports whether the checkout differs from a commit in anything that can affect a step.
func (r *runner) changedSince(commit string, s step) (bool, error) {
	changed, err := r.gitPaths("diff", "--name-only", "--no-renames", "--end-of-options", commit, "--")
	if err != nil {
		return false, err
	}
	added, err := r.gitPaths("ls-files", "--others", "--exclude-standard")
	if err != nil || len(changed)+len(added) == 0 {
		return false, err
	}
	in, err := r.inputsOf(s)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(slices.Concat(changed, added), in.affectedBy) {
		return true, nil
	}
	if !slices.Contains(changed, tableFile) {
		return false, nil
	}
	table, err := r.git("show", commit+":"+tableFile)
	if err != nil {
		return false, err
	}
	// A table that this runner cannot read had other steps.
	earlier, err := parseTier([]byte(table), s.tier)
	return err != nil || !slices.ContainsFunc(earlier, s.checksTheSame), nil
}

// stillHolds reports whether a pass on the named commits counts for the checkout. Nothing is known of a commit with
// replaced parts.
func (r *runner) stillHolds(s step, commits string) (bool, error) {
	if strings.Contains(commits, replaced) || replacedBinaries() != "" {
		return false, nil
	}
	for commit := range strings.SplitSeq(commits, thenCommit) {
		changed, err := r.changedSince(commit, s)
		if changed || err != nil {
			return false, err
		}
	}
	return true, nil
}

// countedResults returns the results as they count for the checkout: a pass of other code is outdated.
func (r *runner) countedResults(steps []step) (results, error) {
	counted := maps.Clone(r.results)
	for _, s := range steps {
		res := r.results.of(s)
		if res.Outcome != passed {
			continue
		}
		holds, err := r.stillHolds(s, res.Commit)
		if err != nil {
			return nil, fmt.Errorf("%w; fetch the commit on which %s passed, or start over with -fresh", err, s.Name)
		}
		if !holds {
			res.Outcome = outdated
			counted[s.Name] = res
		}
	}
	return counted, nil
}

// takeOver adds the passes of another run. A failure on this machine stands, and so does a pass that still counts.
func (r *runner) takeOver(steps []step, passes results) error {
	counted, err := r.countedResults(steps)
	if err != nil {
		return err
	}
	for _, s := range steps {
		pass, ok := passes[s.Name]
		if ok && !slices.Contains([]outcome{passed, failed, timedOut, incomplete}, counted.of(s).Outcome) {
			r.results[s.Name] = pass
		}
	}
	return nil
}

// gitPaths runs a git command that lists files.
func (r *runner) gitPaths(command string, args ...string) ([]string, error) {
	out, err := r.git(append([]string{command, "-z"}, args...)...)
	return strings.FieldsFunc(out, func(c rune) bool { return c == 0 }), err
}

func (r *runner) git(args ...string) (string, error) {
	cmd := exec.Command("git", append([]string{"--no-optional-locks"}, args...)...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = r.root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s failed: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
