package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// findTests returns the tests that set mutants, and their packages.
func findTests(module fs.FS) (packages, tests []string, err error) {
	err = fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (entry.Name()[0] == '.' || entry.Name() == "testdata"):
			return fs.SkipDir
		case !strings.HasSuffix(name, "_test.go"):
			return nil
		}
		found, err := testsOf(module, name)
		if len(found) > 0 {
			packages, tests = append(packages, "./"+path.Dir(name)), append(tests, found...)
		}
		return err
	})
	if err == nil && len(tests) == 0 {
		err = errors.New("no test uses a mutant; run this in the module's root")
	}
	slices.Sort(packages)
	slices.Sort(tests)
	return slices.Compact(packages), slices.Compact(tests), err
}

// testsOf refuses a helper that sets a mutant, because the tests that call it would skip in every build.
func testsOf(module fs.FS, name string) (tests []string, err error) {
	text, err := fs.ReadFile(module, name)
	if err != nil || !bytes.Contains(text, []byte(strconv.Quote(switchPackage))) {
		return nil, err
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		if !setsMutants(decl) {
			continue
		}
		f, ok := decl.(*ast.FuncDecl)
		if !ok || !strings.HasPrefix(f.Name.Name, "Test") {
			return nil, fmt.Errorf("%s sets a mutant outside of a Test function", name)
		}
		tests = append(tests, f.Name.Name)
	}
	return tests, nil
}

func setsMutants(decl ast.Decl) bool {
	for n := range ast.Preorder(decl) {
		if selector, ok := n.(*ast.SelectorExpr); ok && selector.Sel.Name != "On" {
			if pkg, ok := selector.X.(*ast.Ident); ok && pkg.Name == "mutant" {
				return true
			}
		}
	}
	return false
}
