package rules

import (
	"go/ast"
	"go/types"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// libraryCapabilities are implemented by types that we cannot name, or by many of a library's.
var libraryCapabilities = []string{"gateway.wireStream", "Fd", "GetHeader", "GetKey", "GRPCStatus", "Unwrap"}

// uncheckedCapabilities returns the interfaces that the product finds by type assertion, and for which no declaration
// "var _ I = ..." names an implementation. An unnamed interface cannot have one, and is reported by its first method.
func uncheckedCapabilities(files []sourceFile) (unchecked []string) {
	interfaces, checked := map[string]bool{}, map[string]bool{}
	var asserted []string
	for _, f := range files {
		name := func(typ ast.Expr) string {
			if unnamed, ok := typ.(*ast.InterfaceType); ok && unnamed.Methods.NumFields() > 0 {
				first := firstName(unnamed)
				interfaces[first] = true
				return first
			}
			text := types.ExprString(typ)
			if strings.Contains(text, ".") {
				return text
			}
			return path.Base(f.dir) + "." + text
		}
		for n := range ast.Preorder(f.File) {
			switch n := n.(type) {
			case *ast.TypeSpec:
				if _, ok := n.Type.(*ast.InterfaceType); ok {
					interfaces[name(n.Name)] = true
				}
			case *ast.ValueSpec:
				if n.Names[0].Name == "_" && n.Type != nil && len(n.Values) > 0 {
					checked[name(n.Type)] = true
				}
			case *ast.TypeAssertExpr:
				if n.Type != nil && !f.test {
					asserted = append(asserted, name(n.Type))
				}
			case *ast.TypeSwitchStmt:
				for _, clause := range n.Body.List {
					for _, typ := range clause.(*ast.CaseClause).List {
						if !f.test {
							asserted = append(asserted, name(typ))
						}
					}
				}
			}
		}
	}
	slices.Sort(asserted)
	return slices.DeleteFunc(slices.Compact(asserted), func(name string) bool {
		return !interfaces[name] || checked[name] || slices.Contains(libraryCapabilities, name)
	})
}

// Released interfaces cannot gain methods, so newer abilities are optional. A changed signature would silently turn one off.
func TestCapabilitiesAreChecked(t *testing.T) {
	for _, name := range uncheckedCapabilities(parseProduct(t, os.DirFS(root))) {
		t.Errorf("%s is found by type assertion; give it a name, and declare \"var _ I = ...\" for its implementation", name)
	}
	got := uncheckedCapabilities(parseProduct(t, fstest.MapFS{
		"p/p.go": {Data: []byte(`package p
			type (A interface{ a() }; B interface{ b() }; C interface{ c() }; D interface{ d() }; T struct{})
			func f(x any) { _, _, _, _ = x.(A), x.(B), x.(T), x.(interface{ Stats() }); switch x.(type) { case C: } }`)},
		"q/q_test.go": {Data: []byte("package q; var _ p.A = p.T{}; var d = x.(p.D)")},
	}))
	if want := []string{"Stats", "p.B", "p.C"}; !slices.Equal(got, want) {
		t.Errorf("planted: %q", got)
	}
}
