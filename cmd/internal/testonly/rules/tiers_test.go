package rules

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"go.yaml.in/yaml/v2"
)

const suitesDir = "cmd/tests"

// suiteTools are programs in cmd/tests that check nothing.
var suiteTools = []string{"etcdbin/build", "largecluster/asetcd", "pgo", "tiers", "tiers/conda"}

var (
	makeRule    = regexp.MustCompile(`(?m)^([a-z0-9-]+):.*\n((?:\t.*\n)+)`)
	makeCall    = regexp.MustCompile(`\bmake ([a-z0-9-]+)(?: ARGS=(?:'([^']*)'|"([^"]*)"|(\S+)))?`)
	goInSuites  = regexp.MustCompile(`(?:go -C cmd/tests|cd cmd/tests && \$\(GO\)) (test|run) (.*)`)
	suiteScript = regexp.MustCompile(`(?m)^\s*cmd/tests/(\S+)/[^/\s]+`)
	mainPackage = regexp.MustCompile(`(?m)^package main$`)
	testFilter  = regexp.MustCompile(` -(run|skip) '?([^' ]+)`)
	testFunc    = regexp.MustCompile(`(?m)^func (Test\w*)\(\w+ \*testing\.T\)`)
)

// tierCommands returns the commands of all steps, with the recipes of the make targets that they call.
func tierCommands(repo fs.FS) (string, error) {
	text, err := fs.ReadFile(repo, suitesDir+"/tiers.yaml")
	if err != nil {
		return "", err
	}
	var table struct{ CI, Release, Long []struct{ Run string } }
	if err := yaml.Unmarshal(text, &table); err != nil {
		return "", err
	}
	makefile, err := fs.ReadFile(repo, "Makefile")
	if err != nil {
		return "", err
	}
	recipes := map[string]string{}
	for _, m := range makeRule.FindAllStringSubmatch(string(makefile), -1) {
		recipes[m[1]] = m[2]
	}
	var commands []string
	for _, step := range slices.Concat(table.CI, table.Release, table.Long) {
		commands = append(commands, step.Run)
		for _, call := range makeCall.FindAllStringSubmatch(step.Run, -1) {
			if recipes[call[1]] == "" {
				return "", fmt.Errorf("the Makefile has no target %s", call[1])
			}
			recipe := strings.ReplaceAll(recipes[call[1]], "$(ARGS)", strings.Join(call[2:], ""))
			commands = append(commands, strings.ReplaceAll(recipe, "$$", "$"))
		}
	}
	return strings.Join(commands, "\n"), nil
}

// tierUses returns what commands do in cmd/tests: "test DIR" for a package's tests, "run DIR" for a program, and
// "script DIR" for a script. Each has the arguments of the commands that do it.
func tierUses(commands string) map[string][]string {
	uses := map[string][]string{}
	for _, m := range goInSuites.FindAllStringSubmatch(commands, -1) {
		for word := range strings.FieldsSeq(m[2]) {
			if dir, ok := strings.CutPrefix(word, "./"); ok {
				uses[m[1]+" "+dir] = append(uses[m[1]+" "+dir], " "+m[2]+" ")
			}
		}
	}
	for _, m := range suiteScript.FindAllStringSubmatch(commands, -1) {
		uses["script "+m[1]] = append(uses["script "+m[1]], "")
	}
	return uses
}

// selects reports whether go test runs a test with these arguments. The last of a repeated flag counts.
func selects(args, test string) (bool, error) {
	filters := map[string]string{"skip": "^$"}
	for _, m := range testFilter.FindAllStringSubmatch(args, -1) {
		filters[m[1]] = m[2]
	}
	run, runErr := regexp.MatchString(filters["run"], test)
	skip, skipErr := regexp.MatchString(filters["skip"], test)
	return run && !skip, errors.Join(runErr, skipErr)
}

// unselectedTests returns the tests of a package that no command runs in full.
func unselectedTests(suites fs.FS, dir string, commands []string) (tests []string, err error) {
	files, err := fs.Glob(suites, dir+"/*_test.go")
	if err != nil {
		return nil, err
	}
	var sources strings.Builder
	for _, name := range files {
		src, err := fs.ReadFile(suites, name)
		if err != nil {
			return nil, err
		}
		sources.Write(src)
	}
	shortens := strings.Contains(sources.String(), "Short(")
	for _, m := range testFunc.FindAllStringSubmatch(sources.String(), -1) {
		inFull := false
		for _, args := range commands {
			selected, err := selects(args, m[1])
			if err != nil {
				return nil, err
			}
			inFull = inFull || selected && !(shortens && strings.Contains(args, " -short "))
		}
		if !inFull {
			tests = append(tests, "test "+dir+" "+m[1])
		}
	}
	return tests, nil
}

// neededUses returns the uses that a directory of cmd/tests calls for. A suite without Go files has scripts.
func neededUses(suites fs.FS, dir string) ([]string, error) {
	files, err := fs.Glob(suites, dir+"/*.go")
	if err != nil {
		return nil, err
	}
	needed := map[string]bool{}
	for _, name := range files {
		src, err := fs.ReadFile(suites, name)
		if err != nil {
			return nil, err
		}
		if strings.HasSuffix(name, "_test.go") {
			needed["test "+dir] = true
		} else if mainPackage.Match(src) && !slices.Contains(suiteTools, dir) {
			needed["run "+dir] = true
		}
	}
	if _, err := fs.Stat(suites, dir+"/README.md"); err == nil && len(files) == 0 {
		needed["script "+dir] = true
	}
	return slices.Sorted(maps.Keys(needed)), nil
}

// checkTiers returns the uses that no step has, and those of a directory that does not call for them.
func checkTiers(repo fs.FS) (missing, stale []string, err error) {
	commands, err := tierCommands(repo)
	if err != nil {
		return nil, nil, err
	}
	uses := tierUses(commands)
	suites, err := fs.Sub(repo, suitesDir)
	if err != nil {
		return nil, nil, err
	}
	err = fs.WalkDir(suites, ".", func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || dir == "." {
			return err
		}
		// A nested module is a part of the suite around it.
		if _, err := fs.Stat(suites, path.Join(dir, "go.mod")); err == nil || skipDir(d.Name()) || d.Name() == "node_modules" {
			return fs.SkipDir
		}
		if commands := uses["test "+dir]; commands != nil {
			tests, err := unselectedTests(suites, dir, commands)
			if err != nil {
				return err
			}
			missing = append(missing, tests...)
		}
		needed, err := neededUses(suites, dir)
		for _, use := range needed {
			if uses[use] == nil {
				missing = append(missing, use)
			}
			delete(uses, use)
		}
		if slices.Contains(suiteTools, dir) {
			delete(uses, "run "+dir)
		}
		return err
	})
	return missing, slices.Sorted(maps.Keys(uses)), err
}

// The tests of the main module all run in these targets.
func TestEveryTestTargetHasATier(t *testing.T) {
	commands, err := tierCommands(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{"test", "test-long", "mutants", "race", "race-full"} {
		if !regexp.MustCompile(`(?m)\bmake ` + target + `$`).MatchString(commands) {
			t.Errorf("no step runs all of make %s", target)
		}
	}
}

func TestEveryTestOfASuiteHasATier(t *testing.T) {
	const tests = "func TestA(t *testing.T) {}\nfunc TestB(t *testing.T) {}\nfunc TestC(t *testing.T) { testing.Short() }\nfunc TestMain(m *testing.M) {}\n"
	for run, want := range map[string][]string{
		"go -C cmd/tests test ./x":                      nil,
		"go -C cmd/tests test -short ./x":               {"test x TestA", "test x TestB", "test x TestC"},
		"go -C cmd/tests test -run 'TestA$|TestB$' ./x": {"test x TestC"},
		"make x":                           {"test x TestB", "test x TestC"},
		"make x ARGS='-run . -skip TestB'": {"test x TestB"},
		"make x ARGS='-run . -skip TestB' && make x ARGS='-run B'": nil,
	} {
		missing, _, err := checkTiers(fstest.MapFS{
			"cmd/tests/tiers.yaml":  {Data: []byte("ci:\n  - run: " + run)},
			"Makefile":              {Data: []byte("x:\n\tcd cmd/tests && $(GO) test ./x -run 'TestA$$' $(ARGS)\n")},
			"cmd/tests/x/x_test.go": {Data: []byte(tests)},
		})
		if err != nil || !slices.Equal(missing, want) {
			t.Errorf("%s: missing %q, %v", run, missing, err)
		}
	}
}

func TestEverySuiteHasATier(t *testing.T) {
	if missing, stale, err := checkTiers(os.DirFS(root)); err != nil || len(missing)+len(stale) > 0 {
		t.Errorf("cmd/tests/tiers.yaml lacks a step for %q, and has one for %q, which does not exist (%v)", missing, stale, err)
	}

	program := &fstest.MapFile{Data: []byte("package main\n")}
	planted := fstest.MapFS{
		"cmd/tests/tiers.yaml": {Data: []byte(`
ci:
  - run: go -C cmd/tests test -v ./direct ./tested ./gone # ./comment
  - run: go test ./elsewhere
release:
  - run: make listed ARGS=-v
nightly:
  - run: go -C cmd/tests test ./new
`)},
		"Makefile": {Data: []byte("listed: build\n\tcd cmd/tests && $(GO) run ./made\n\tcmd/tests/scripts/run x\n\nunlisted:\n\tcd cmd/tests && $(GO) test ./new\n")},

		"cmd/tests/made/main.go": program, "cmd/tests/tested/main.go": program, "cmd/tests/pgo/main.go": program,
		"cmd/tests/made/module/main.go": program, "cmd/tests/made/module/go.mod": {},
		"cmd/tests/scripts/README.md": {}, "cmd/tests/shell/README.md": {}, "cmd/tests/library/a.go": {},
	}
	for _, dir := range []string{"comment", "direct", "direct/nested", "elsewhere", "made", "new", "tested"} {
		planted["cmd/tests/"+dir+"/a_test.go"] = &fstest.MapFile{}
	}
	want := []string{"test comment", "test direct/nested", "test elsewhere", "test made", "test new", "script shell", "run tested"}
	if missing, stale, err := checkTiers(planted); err != nil || !slices.Equal(missing, want) || !slices.Equal(stale, []string{"test gone"}) {
		t.Errorf("planted: missing %q, stale %q, %v", missing, stale, err)
	}
}
