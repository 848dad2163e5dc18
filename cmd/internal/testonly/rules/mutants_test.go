package rules

import (
	"go/ast"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// mutantsIn returns the identifiers and imports by which shipped files refer to mutants.
func mutantsIn(files []sourceFile) (found []string) {
	for _, f := range files {
		if f.test || within(f.dir, "cmd/internal/testonly", "internal/testonly") {
			continue
		}
		for n := range ast.Preorder(f.File) {
			var text string
			switch n := n.(type) {
			case *ast.Ident:
				text = n.Name
			case *ast.ImportSpec:
				text = n.Path.Value
			}
			if strings.Contains(strings.ToLower(text), "mutant") {
				found = append(found, f.dir+": "+text)
			}
		}
	}
	return found
}

// A mutant turns a safety rule off, so only the test build may contain one.
func TestProductHasNoMutants(t *testing.T) {
	for _, place := range mutantsIn(parseProduct(t, os.DirFS(root))) {
		t.Errorf("%s belongs in cmd/internal/testonly/mutants", place)
	}
	planted := &fstest.MapFile{Data: []byte(`package p; import m "x/mutant"; type Config struct{ Mutants bool }`)}
	got := mutantsIn(parseProduct(t, fstest.MapFS{"p/p.go": planted, "p/p_test.go": planted, "internal/testonly/p/p.go": planted}))
	if want := []string{`p: "x/mutant"`, "p: Mutants"}; !slices.Equal(got, want) {
		t.Errorf("planted: got %q, want %q", got, want)
	}
}
