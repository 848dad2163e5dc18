// Command longtests prints the arguments with which go test runs the tests that -short may shorten or skip, in the
// module of the current directory.
//
// It follows names from each test to testing.Short, through the functions, variables and types of the package's test
// files. It knows no scopes or types, so it may select too many tests, but not too few. It refuses a use of
// testing.Short that it could not follow.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

func main() {
	args, err := arguments(os.DirFS("."))
	if err != nil {
		fmt.Fprintln(os.Stderr, "longtests:", err)
		os.Exit(1)
	}
	fmt.Println(strings.Join(args, " "))
}

// arguments has one pattern for all packages, so that one go command can run them side by side.
func arguments(module fs.FS) ([]string, error) {
	graphs, err := readTests(module)
	if err != nil {
		return nil, err
	}
	var packages, tests []string
	for _, dir := range slices.Sorted(maps.Keys(graphs)) {
		if long := graphs[dir].longTests(); len(long) > 0 {
			packages, tests = append(packages, "./"+dir), append(tests, long...)
		}
	}
	if len(tests) == 0 {
		return nil, errors.New("no test calls testing.Short; run this in the module's root")
	}
	slices.Sort(tests)
	return append([]string{"-run", "^(" + strings.Join(slices.Compact(tests), "|") + ")$"}, packages...), nil
}

// readTests returns the graph of each directory, with all of its files whatever their build constraints.
func readTests(module fs.FS) (map[string]*graph, error) {
	graphs := map[string]*graph{}
	err := fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && outsideModule(module, name):
			return fs.SkipDir
		case entry.IsDir() || path.Ext(name) != ".go":
			return nil
		}
		text, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		markShort(file)
		dir := path.Dir(name)
		if graphs[dir] == nil {
			graphs[dir] = newGraph()
		}
		if !strings.HasSuffix(name, "_test.go") {
			graphs[dir].addProduct(file)
			return checkHelper(name, file)
		}
		graphs[dir].addTests(file)
		return nil
	})
	return graphs, err
}

// outsideModule reports whether the pattern ./... leaves out a directory.
func outsideModule(module fs.FS, dir string) bool {
	_, err := fs.Stat(module, path.Join(dir, "go.mod"))
	base := path.Base(dir)
	return err == nil || base == "testdata" || base[0] == '.' || base[0] == '_'
}

// checkHelper refuses testing.Short outside of test files, where the tests of any package could reach it.
func checkHelper(name string, file *ast.File) error {
	if slices.Contains(namesIn(file), short) {
		return fmt.Errorf("%s uses testing.Short; call it in the test files of each package instead", name)
	}
	return nil
}
