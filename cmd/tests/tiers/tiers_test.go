package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: 2 * time.Minute, Interval: 10 * time.Millisecond}

// asRunner makes a copy of the test program run a release check in its directory.
const asRunner = "TIERS_TEST_AS_RUNNER"

func TestMain(m *testing.M) {
	exitIfSupervisor()
	if os.Getenv(asRunner) != "" {
		tc.Must(tc.Panic, newRunner(".", io.Discard).command(context.Background(), []string{release}))
		return
	}
	m.Run()
}

func newRunner(root string, out io.Writer) *runner {
	return &runner{root: root, out: out, cleanupTime: 100 * time.Millisecond, progressInterval: 20 * time.Millisecond}
}

// repo is a repository with a table of fake steps.
type repo struct {
	t   *testing.T
	dir string
}

func newRepo(t *testing.T, table string) repo {
	for _, variable := range binaryVariables {
		t.Setenv(variable, "")
	}
	t.Setenv(target.TolerateVariable, "")
	r := repo{t, t.TempDir()}
	r.write(tableFile, table)
	r.write(needsFile, string(tc.Value(os.ReadFile("needs.sh"))(t))+"need_colour() { export COLOUR=$1; }\n")
	r.write(".gitignore", "/bin/\n*.out\n")
	r.git("init", "-q")
	r.commit()
	return r
}

func (r repo) write(name, text string) {
	path := filepath.Join(r.dir, name)
	tc.Must(r.t, os.MkdirAll(filepath.Dir(path), 0o755))
	tc.Must(r.t, os.WriteFile(path, []byte(text), 0o644))
}

func (r repo) read(name string) string {
	text, err := os.ReadFile(filepath.Join(r.dir, name))
	if !errors.Is(err, os.ErrNotExist) {
		tc.Must(r.t, err)
	}
	return strings.Join(strings.Fields(string(text)), " ")
}

func (r repo) git(args ...string) string {
	return strings.TrimSpace(tc.Value(newRunner(r.dir, nil).git(args...))(r.t))
}

func (r repo) commit() (hash string) {
	r.git("add", ".")
	r.git("-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false", "commit", "-q", "--allow-empty", "-m", "test")
	return r.git("rev-parse", "--short=8", "HEAD")
}

// run checks whether a command line succeeds, and that its output, with single spaces, matches the patterns.
func (r repo) run(line string, succeeds bool, patterns ...string) string {
	r.t.Helper()
	var out strings.Builder
	err := newRunner(r.dir, &out).command(r.t.Context(), strings.Fields(line))
	text := regexp.MustCompile(" +").ReplaceAllString(fmt.Sprint(&out, err), " ")
	if (err == nil) != succeeds {
		r.t.Errorf("%s: got %v:\n%s", line, err, text)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			r.t.Errorf("%s: the output does not match %q:\n%s", line, pattern, text)
		}
	}
	return text
}

func (r repo) expect(file, want string) {
	r.t.Helper()
	if got := r.read(file); got != want {
		r.t.Errorf("%s has %q, want %q", file, got, want)
	}
}

func TestOutcomes(t *testing.T) {
	r := newRepo(t, `release:
- {name: bad, limit: 5m, run: "echo why; false; echo too far"}
- {name: unmet, limit: 5m, needs: [disk 999999999], run: touch ran.out}
- {name: unknown-need, limit: 5m, needs: [typo], run: touch ran.out}
- {name: hangs, limit: 100ms, run: "trap 'exit 0' INT; sleep 600"}
- {name: killed, limit: 5m, run: kill -9 $$}
- {name: good, limit: 5m, needs: [colour red], run: '[ $COLOUR = red ]; echo "3 known | failures"', remarks: '\d+ known.*'}
- {name: slow, limit: 5m, run: '[ "$`+target.TolerateVariable+`" ]; echo "suite: `+target.Marker+`p99"'}
ci:
- {name: strict, limit: 5m, run: '[ -z "$`+target.TolerateVariable+`" ]'}
`)
	r.run("release", false, `(?m)^why\nbad: FAILED`, `\| bad \| FAILED .* exit status 1: why \|`, `\| unmet \| COULD NOT RUN .* 999999999 GiB`,
		`\| unknown-need \| COULD NOT RUN `, `\| hangs \| TIMED OUT `, `\| killed \| FAILED .* 137`, `\| good \| passed .* 3 known \\\| failures \|`,
		`\| slow \| passed .* missed target: p99 \|`, "2 of 7 steps", "not passed: bad unmet unknown-need hangs killed$")
	r.expect("bin/release-check/bad.log", "why")
	if _, err := os.Stat(filepath.Join(r.dir, "ran.out")); err == nil {
		t.Error("a step ran without what it needs")
	}
	r.run("ci", true)
}

func TestResumeAndRerun(t *testing.T) {
	const table = `release:
- {name: a, limit: 5m, run: echo a >>order.out}
- {name: b, limit: 5m, run: "echo b >>order.out; [ -e fix.out ]"}
- {name: c, limit: 5m, run: echo c >>order.out}
`
	r := newRepo(t, table)
	first := r.commit()
	r.run("release -status", false, `\| a \| not started `)
	r.run("release a", true, `\| b \| not started `, "1 of 3 steps")
	r.run("release", false)
	r.expect("order.out", "a b c")

	r.write("fix.out", "")
	r.run("release", true, "3 of 3 steps have passed on "+first)
	r.run("release c b", true)
	r.run("release -status", true)
	r.expect("order.out", "a b c b b c")
	r.run("release -fresh b", true, `\| a \| not started `)

	r.write("bin/release-check/"+resultsFile, "{")
	r.run("release", false, "-fresh starts over")
	r.run("release -fresh", true)
}

func TestOnlyPassesOfThisCodeCount(t *testing.T) {
	r := newRepo(t, "release: [{name: a, limit: 5m, run: echo a >>order.out}, {name: b, limit: 5m, run: echo b >>order.out}]")
	first := r.commit()
	r.run("release", true)

	r.write("docs/page.md", "text")
	r.run("release -status", true)
	documents := r.commit()
	r.run("release", true, `\| a \| passed \| `+first+` \|`, "2 of 2 steps have passed on "+documents)
	r.expect("order.out", "a b")

	r.write("docs/design/models/a.pml", "init {}")
	r.run("release -status", false, `\| a \| outdated `)
	r.run("release", false, "no pass of a would count")
	r.run("release b", true, `\| b \| outdated \| `+documents+`\+changes \|`, "0 of 2 steps")
	code := r.commit()
	r.run("release a", true, `\| a \| passed \| `+code+` \|`, `\| b \| outdated `, "1 of 2 steps")
	r.run("release", true, "2 of 2 steps have passed on "+code)
	r.expect("order.out", "a b b a b")
}

func TestChangeToOneSuiteRepeatsIt(t *testing.T) {
	const table = `release:
- {name: a, limit: 5m, run: echo a >>order.out; cat cmd/tests/suites/a/run}
- {name: b, limit: 5m, run: echo b >>order.out; cat cmd/tests/suites/b/run}
`
	r := newRepo(t, table)
	r.write("cmd/tests/suites/a/run", "1")
	r.write("cmd/tests/suites/b/run", "1")
	r.commit()
	r.run("release", true)

	r.write("cmd/tests/suites/b/run", "2")
	r.run("release -status", false, `\| a \| passed `, `\| b \| outdated `, "Steps left: b\n")
	r.commit()
	r.run("release", true)
	r.expect("order.out", "a b b")

	r.write(tableFile, strings.NewReplacer("echo a", "echo A", "b, limit: 5m", "b, limit: 6m, lane: x").Replace(table))
	r.commit()
	r.run("release", true)
	r.expect("order.out", "a b b A")

	r.write("product.go", "")
	r.commit()
	r.run("release -status", false, "Steps left: a b\n")
}

func TestGoesOnFromAPrintedTable(t *testing.T) {
	r := newRepo(t, `release:
- {name: a, limit: 5m, run: echo a >>order.out}
- {name: b, limit: 5m, run: "echo b >>order.out; [ -e fix.out ]"}
`)
	first := r.commit()
	printed := r.run("release", false, "Steps left: b\n")
	r.write("table.out", "> "+strings.ReplaceAll(printed, "\n", "\r\n> "))
	from := "-from " + filepath.Join(r.dir, "table.out")
	r.write("fix.out", "")
	r.run("release -fresh "+from, true, `\| a \| passed \| `+first+` \|`, "2 of 2 steps")
	r.run("release -status", true)
	r.expect("order.out", "a b b")

	r.write("product.go", "")
	r.commit()
	r.run("release -fresh -status "+from, false, `\| a \| outdated `)
	r.write("table.out", strings.ReplaceAll(printed, first, "0123abcd"))
	r.run("release -fresh "+from, false, "fetch the commit on which a passed")
	r.run("release -from "+filepath.Join(r.dir, "order.out"), false, "has no table")
	r.expect("order.out", "a b b")
}

func TestPassElsewhereDoesNotHideAFailure(t *testing.T) {
	r := newRepo(t, `release:
- {name: unmet, limit: 5m, needs: [disk 999999999], run: exit}
- {name: bad, limit: 5m, run: exit 1}
`)
	r.run("release", false)
	r.write("table.out", fmt.Sprintf("| unmet | passed | %s | 1s | 1s | |\n| bad | passed | %[1]s | 1s | 1s | |\n", r.commit()))
	r.run("release -status -from "+filepath.Join(r.dir, "table.out"), false, `\| unmet \| passed `, `\| bad \| FAILED `)
}

func TestCommitDuringAStepOutdatesIt(t *testing.T) {
	r := newRepo(t, `release:
- name: a
  limit: 5m
  run: touch code && git add . && git -c user.name=test -c user.email=test@example.invalid -c commit.gpgsign=false commit -qm test
`)
	r.run("release", false, `\| a \| outdated \| \w+, then \w+ \|`)
}

func TestCIRepeatsAndShowsOnlyItsOwnSteps(t *testing.T) {
	r := newRepo(t, "ci: [{name: a, limit: 5m, run: echo a >>order.out}, {name: b, limit: 5m, run: echo b >>order.out}]")
	r.run("ci", true)
	r.run("ci", true)
	r.run("ci b", true, "1 of 1 steps")
	r.run("ci -list", true, "echo a")
	r.run("ci typo", false, `no step "typo".* a b`)
	r.run("nightly", false, "usage")
	r.expect("order.out", "a b a b b")
}

// The first step ends only after a step of another lane and one without a lane have run.
func TestLanes(t *testing.T) {
	r := newRepo(t, `ci:
- {name: first, limit: 2m, lane: a, run: "until [ -e order.out ]; do sleep 0.01; done; sleep 0.3; echo first >>order.out; false"}
- {name: second, limit: 2m, lane: a, run: sleep 0.1; echo second >>order.out}
- {name: other, limit: 2m, lane: b, run: touch other.out}
- {name: next, limit: 2m, run: "until [ -e other.out ]; do sleep 0.01; done; echo next >>order.out"}
- {name: last, limit: 2m, alone: true, run: echo last >>order.out}
`)
	r.run("ci", false, "first, .* of at most 2m0s", "not passed: first$")
	r.expect("order.out", "next first second last")

	r.write(tableFile, "ci:\n- {name: both, limit: 2m, lane: a, alone: true, run: exit}")
	r.run("ci", false, `step "both" runs alone, so it cannot have a lane`)
}

func TestRunnerErrorInLaneStopsOtherSteps(t *testing.T) {
	r := newRepo(t, `ci:
- {name: unlogged, limit: 2m, lane: a, run: exit}
- {name: queued, limit: 2m, lane: a, run: echo queued >>order.out}
- {name: slow, limit: 2m, run: sleep 60; echo slow >>order.out}
`)
	r.write("bin/ci-check/unlogged.log/file", "") // a directory takes the place of the log
	r.run("ci", false, "failed to run unlogged")
	r.expect("order.out", "")
}

// stubborn starts a child, and an orphan in another session that ignores signals. It then writes their ids.
const stubborn = `
    sleep 600 &
    echo $! >pids.new.out
    setsid -w bash -c 'trap "" INT TERM; sleep 600 & echo $! >>pids.new.out'
    mv pids.new.out pids.out`

func (r repo) awaitChildren() {
	r.t.Helper()
	bounds.Eventually(r.t, "the step's children", func(context.Context) error { return tc.ErrOf(os.Stat(filepath.Join(r.dir, "pids.out"))) })
}

func (r repo) checkChildrenEnded() error {
	pids := strings.Fields(r.read("pids.out"))
	if len(pids) != 2 {
		return fmt.Errorf("the step started %q", pids)
	}
	for _, pid := range pids {
		if err := syscall.Kill(tc.Value(strconv.Atoi(pid))(r.t), 0); !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("process %s remains (%v)", pid, err)
		}
	}
	return nil
}

func TestFinishedStepLeavesNoProcess(t *testing.T) {
	r := newRepo(t, "ci:\n- name: a\n  limit: 5m\n  run: |"+stubborn)
	r.run("ci", true)
	tc.Must(t, r.checkChildrenEnded())
}

const waitingTable = "release:\n- {name: first, limit: 5m, run: echo first >>order.out}\n- name: waits\n  limit: 5m\n  run: |" + stubborn +
	"\n    [ -e fix.out ] || sleep 600\n- {name: last, limit: 5m, run: echo last >>order.out}\n"

func TestInterruptAndResume(t *testing.T) {
	r := newRepo(t, waitingTable)
	ctx, interrupt := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- newRunner(r.dir, io.Discard).command(ctx, []string{release}) }()
	r.awaitChildren()
	r.run("release", false, "another run uses")
	interrupt()
	if err := <-ended; err == nil {
		t.Error("an interrupted run succeeded")
	}
	tc.Must(t, r.checkChildrenEnded())
	r.run("release -status", false, `\| first \| passed `, `\| waits \| unfinished `, `\| last \| not started `)
	r.write("fix.out", "")
	r.run("release", true)
	r.expect("order.out", "first last")
}

func TestKilledRunnerLeavesNoProcess(t *testing.T) {
	r := newRepo(t, waitingTable)
	cmd := exec.CommandContext(t.Context(), tc.Value(os.Executable())(t))
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), asRunner+"=1")
	tc.Must(t, cmd.Start())
	r.awaitChildren()
	tc.Must(t, cmd.Process.Kill())
	if err := cmd.Wait(); err == nil {
		t.Fatal("the runner had ended")
	}
	bounds.Eventually(t, "the end of the step", func(context.Context) error { return r.checkChildrenEnded() })
	r.run("release -status", false, `\| waits \| unfinished `)
}

func TestStoppedStepCanCleanUp(t *testing.T) {
	r := newRepo(t, `ci:
- name: a
  limit: 5m
  run: |
    trap 'sleep 0.3; echo done >cleanup.out; exit' INT
    touch pids.out
    while true; do sleep 0.01 || true; done
`)
	patient := newRunner(r.dir, io.Discard)
	patient.cleanupTime = bounds.Timeout
	ctx, interrupt := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- patient.command(ctx, []string{ci}) }()
	r.awaitChildren()
	interrupt()
	if err := <-ended; err == nil {
		t.Error("an interrupted run succeeded")
	}
	r.expect("cleanup.out", "done")
}

func TestBadTables(t *testing.T) {
	for _, table := range []string{
		"release: [{name: a, limit: 1m, run: x}]",
		"ci: [{name: a, run: x}]",
		"ci: [{name: a, limit: soon, run: x}]",
		"ci: [{name: a, limit: 1m}]",
		"ci: [{name: ../a, limit: 1m, run: x}]",
		"ci: [{name: a, limit: 1m, run: x, skip: y}]",
		"ci: [{name: a, limit: 1m, run: x, skips: (}]",
		"ci: [{name: a, limit: 1m, run: x}, {name: a, limit: 1m, run: y}]",
	} {
		path := filepath.Join(t.TempDir(), "table")
		tc.Must(t, os.WriteFile(path, []byte(table), 0o644))
		if _, err := readTier(path, ci); err == nil {
			t.Errorf("accepted %s", table)
		}
	}
}

// TestTable finds mistakes in the real table that a release check would meet only after hours.
func TestTable(t *testing.T) {
	needs := string(tc.Value(os.ReadFile("needs.sh"))(t))
	for _, tier := range tiers {
		for _, s := range tc.Value(readTier(filepath.Join("../../..", tableFile), tier))(t) {
			for _, need := range s.Needs {
				if name, _, _ := strings.Cut(need, " "); !strings.Contains(needs, "\nneed_"+name+"() {") {
					t.Errorf("%s: there is no need %q", s.Name, name)
				}
			}
			if out, err := exec.Command("bash", "-n", "-c", s.script()).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", s.Name, err, out)
			}
		}
	}
}
