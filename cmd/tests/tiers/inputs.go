package main

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	testsDir   = "cmd/tests"
	runbookDir = "docs/operations"
)

// unitTestDirs hold only tests of the main module, although not every file is named like a test.
var unitTestDirs = []string{"cmd/internal/testonly/sim", "cmd/internal/testonly/rules"}

var (
	makeRule = regexp.MustCompile(`(?m)^([a-z0-9-]+):.*\n((?:\t.*\n)+)`)
	makeCall = regexp.MustCompile(`\bmake ([a-z0-9-]+)`)
	// unitTestCall matches how the table, the Makefile and the suites test the main module.
	unitTestCall = regexp.MustCompile(`cmd/dist/go(", ")? ?test|\$\(SHIP_GO\)|_TEST\)`)
	// folderMention matches an import or a path that may lead into a folder of cmd/tests.
	folderMention = regexp.MustCompile(`(?:cmd/tests/|\./|"suites/)(?:suites/)?(\w+)`)
	// pageMention matches the end of a string that names a Markdown file.
	pageMention = regexp.MustCompile(`([\w-]+\.md)"`)
)

// inputs says which files can affect a step. A file counts unless it is known not to.
//
// Of cmd/tests, a step depends on the folders that its commands name, and on those that their files mention in turn.
type inputs struct {
	step     step
	usesMake bool
	unit     bool            // whether it runs tests of the main module
	tested   map[string]bool // the folders that the commands name
	folders  map[string]bool // those, and all that they use
	pages    map[string]bool // names of the Markdown files that they read
}

func (r *runner) inputsOf(s step) (*inputs, error) {
	repo := os.DirFS(r.root)
	commands, err := withRecipes(repo, s.Run)
	if err != nil {
		return nil, err
	}
	in := &inputs{step: s, usesMake: makeCall.MatchString(s.Run), tested: map[string]bool{}, folders: map[string]bool{}, pages: map[string]bool{}}
	suites := strings.Contains(commands, testsDir)
	in.unit = !suites || unitTestCall.MatchString(commands)
	if !suites {
		return in, nil
	}
	queue := mentionedFolders(repo, commands)
	for _, folder := range queue {
		in.tested[folder] = true
	}
	for ; len(queue) > 0; queue = queue[1:] {
		if in.folders[queue[0]] {
			continue
		}
		in.folders[queue[0]] = true
		text, err := r.sourcesOf(queue[0], in.tested[queue[0]])
		if err != nil {
			return nil, err
		}
		in.unit = in.unit || unitTestCall.MatchString(text)
		queue = append(queue, mentionedFolders(repo, text)...)
		for _, m := range pageMention.FindAllStringSubmatch(text, -1) {
			in.pages[m[1]] = true
		}
	}
	return in, nil
}

// withRecipes appends the recipes of the make targets that the commands call.
func withRecipes(repo fs.FS, commands string) (string, error) {
	calls := makeCall.FindAllStringSubmatch(commands, -1)
	if len(calls) == 0 {
		return commands, nil
	}
	makefile, err := fs.ReadFile(repo, "Makefile")
	if err != nil {
		return "", err
	}
	for _, rule := range makeRule.FindAllStringSubmatch(string(makefile), -1) {
		if slices.ContainsFunc(calls, func(call []string) bool { return call[1] == rule[1] }) {
			commands += "\n" + rule[2]
		}
	}
	return commands, nil
}

// mentionedFolders returns the suites and libraries in cmd/tests to which a text may refer.
func mentionedFolders(repo fs.FS, text string) (folders []string) {
	for _, m := range folderMention.FindAllStringSubmatch(text, -1) {
		for _, dir := range []string{path.Join(testsDir, m[1]), path.Join(testsDir, "suites", m[1])} {
			if info, err := fs.Stat(repo, dir); err == nil && info.IsDir() {
				folders = append(folders, dir)
			}
		}
	}
	return folders
}

// sourcesOf returns the text of a folder's files, except for documents.
func (r *runner) sourcesOf(folder string, withTests bool) (string, error) {
	names, err := r.gitPaths("ls-files", "--cached", "--others", "--exclude-standard", "--", folder)
	if err != nil {
		return "", err
	}
	var all strings.Builder
	for _, name := range names {
		if isDocument(name) || isTest(name) && !withTests {
			continue
		}
		name = path.Join(r.root, name)
		info, err := os.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
			continue // deleted, or a link into the product
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return "", err
		}
		all.Write(text)
	}
	return all.String(), nil
}

// affectedBy reports whether a change to a file can change the step's result. The table itself does not count here,
// since only the step's own entry matters.
func (in *inputs) affectedBy(file string) bool {
	folder := folderOf(file)
	switch {
	case file == tableFile || within(file, ".github"):
		return false
	case file == "Makefile":
		return in.usesMake
	case file == needsFile || within(file, testsDir+"/tiers/conda"):
		return len(in.step.Needs) > 0
	case isDocument(file):
		return in.pages[path.Base(file)] && (in.folders[folder] || path.Dir(file) == runbookDir)
	case folder != "" && isTest(file):
		return in.tested[folder]
	case folder != "":
		return in.folders[folder]
	case within(file, testsDir):
		return len(in.folders) > 0
	case isTest(file) || within(file, unitTestDirs...):
		return in.unit
	}
	return true
}

// folderOf returns the suite or library in cmd/tests that has a file, or "".
func folderOf(file string) string {
	for _, parent := range []string{testsDir + "/suites/", testsDir + "/"} {
		rest, below := strings.CutPrefix(file, parent)
		if name, _, nested := strings.Cut(rest, "/"); below && nested {
			return parent + name
		}
	}
	return ""
}

func within(file string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(file, dir+"/") })
}

func isTest(file string) bool { return strings.HasSuffix(file, "_test.go") }

// isDocument goes by type, because models, alert rules and dashboards lie under docs too.
func isDocument(file string) bool {
	return slices.Contains([]string{".md", ".svg", ".png"}, path.Ext(file))
}
