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

// notDocuments selects, for git, the files on which a result depends. Models, alert rules and dashboards lie under
// docs too, so a document is known by its type.
var notDocuments = []string{"--", ".", ":!*.md", ":!*.svg", ":!*.png"}

// commit names what a step tests: the checked-out commit, and whatever replaces a part of it.
func (r *runner) commit() (string, error) {
	head, err := r.git("rev-parse", "--short=8", "HEAD")
	if err != nil {
		return "", err
	}
	changes, err := r.git(slices.Concat([]string{"status", "--porcelain"}, notDocuments)...)
	if changes != "" {
		head += replaced + "changes"
	}
	if os.Getenv("BRAID_BIN") != "" {
		head += replaced + "BRAID_BIN"
	}
	return head, err
}

// sameCode reports whether two commits differ only in documents. Nothing is known of a commit with replaced parts.
func (r *runner) sameCode(a, b string) (bool, error) {
	if strings.Contains(a+b, replaced) {
		return false, nil
	}
	changed, err := r.git(slices.Concat([]string{"diff", "--name-only", "--no-renames", a, b}, notDocuments)...)
	return changed == "", err
}

// countedResults returns the results as they count for the checked-out commit: a pass of other code is outdated.
func (r *runner) countedResults() (commit string, counted results, err error) {
	commit, err = r.commit()
	if err != nil {
		return "", nil, err
	}
	counted = maps.Clone(r.results)
	for name, res := range r.results {
		if res.Outcome != passed {
			continue
		}
		for tested := range strings.SplitSeq(res.Commit, thenCommit) {
			same, err := r.sameCode(tested, commit)
			if err != nil {
				return "", nil, fmt.Errorf("%w; -fresh starts over", err)
			}
			if !same {
				res.Outcome = outdated
			}
		}
		counted[name] = res
	}
	return commit, counted, nil
}

func (r *runner) git(args ...string) (string, error) {
	cmd := exec.Command("git", append([]string{"--no-optional-locks"}, args...)...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = r.root, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("failed to identify the commit: %w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
