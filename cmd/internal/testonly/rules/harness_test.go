package rules

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	helperName = regexp.MustCompile(`^(?i:must|eventually)$`)
	// A function is a Must under any name if this is its whole body.
	mustBody = regexp.MustCompile(`^\{\s*(\S+\.Helper\(\);?\s*)?if err != nil \{\s*(\S+\.Fatal|panic)\(err\)\s*\}\s*(return \w+\s*)?\}$`)
	// It is an Eventually if it takes a function that has a result, and polls until it ends the test.
	takesCheck    = regexp.MustCompile(`func\([^)]*\) [(\w]`)
	pollsAndFails = regexp.MustCompile(`(?s)proc\.(Poll|Wait)\(.*\.Fatalf?\(`)
)

// testHelpers lists each Must and Eventually of a module, as "directory name". It skips nested modules, which cannot
// import the harness.
func testHelpers(module fs.FS) (found []string, err error) {
	err = fs.WalkDir(module, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if _, err := fs.Stat(module, path.Join(name, "go.mod")); err == nil && name != "." {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") {
			return nil
		}
		src, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		text := func(n ast.Node) string { return string(src[n.Pos()-file.FileStart : n.End()-file.FileStart]) }
		for n := range ast.Preorder(file) {
			if id, typ, body := namedFunc(n); body != nil && (helperName.MatchString(id) || mustBody.MatchString(text(body)) ||
				takesCheck.MatchString(text(typ.Params)) && pollsAndFails.MatchString(text(body))) {
				found = append(found, path.Dir(name)+" "+id)
			}
		}
		return nil
	})
	return found, err
}

// namedFunc returns the parts of a function's declaration, or of a literal that is assigned to a variable.
func namedFunc(n ast.Node) (name string, typ *ast.FuncType, body *ast.BlockStmt) {
	var target, value ast.Expr
	switch n := n.(type) {
	case *ast.FuncDecl:
		return n.Name.Name, n.Type, n.Body
	case *ast.AssignStmt:
		target, value = n.Lhs[0], n.Rhs[0]
	case *ast.ValueSpec:
		if len(n.Values) > 0 {
			target, value = n.Names[0], n.Values[0]
		}
	}
	id, named := target.(*ast.Ident)
	if literal, ok := value.(*ast.FuncLit); ok && named {
		return id.Name, literal.Type, literal.Body
	}
	return "", nil, nil
}

func TestSuitesShareOneHarness(t *testing.T) {
	want := []string{"testcluster Must", "testcluster Eventually"}
	if got, err := testHelpers(os.DirFS(filepath.Join(root, "cmd/tests"))); err != nil || !slices.Equal(got, want) {
		t.Errorf("cmd/tests has %q (%v), want only %q", got, err, want)
	}
	planted := []byte(`package p
		func (c *cluster) eventually() {}
		func check(t *testing.T, err error) { t.Helper(); if err != nil { t.Fatal(err) } }
		func get[V any](v V, err error) V {
			if err != nil { panic(err) }
			return v
		}
		func await(t *testing.T, try func() (bool, error)) { if proc.Poll(ctx, 1, try) != nil { t.Fatal() } }
		func awaitLog(t *testing.T) { if proc.Poll(ctx, 1, logged) != nil { t.Fatal() } }
		func mustBraid() { must := func(error) {} }`)
	want = []string{"a eventually", "a check", "a get", "a await", "a must"}
	if got, err := testHelpers(fstest.MapFS{"a/a.go": {Data: planted}, "b/b.go": {Data: planted}, "b/go.mod": {}}); err != nil || !slices.Equal(got, want) {
		t.Errorf("planted: %q, %v", got, err)
	}
}
