package rules

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// rows lists the folders of cmd/internal from the bottom up. A package imports only from lower rows or its own folder.
var rows = [][]string{
	{"admin/adminpb", "endpoint", "notation", "standby/standbypb", "task", "trust"},
	{"autocompact", "freeport", "launch", "listeners", "mounttest", "orderlog", "resources", "version"},
	{"config", "disk", "peercall"},
	{"cli", "oracle"},
	{"store", "usage"},
	{"admin", "limit", "rescue"},
	{"diagnose", "member", "standby"},
	{"cluster", "node", "rules", "sim"},
	{"bench"},
}

// place returns the row and folder of a package below cmd/internal, or -1.
func place(rel string) (row int, folder string) {
	for row, folders := range rows {
		if i := slices.IndexFunc(folders, func(f string) bool { return within(rel, f) }); i >= 0 {
			return row, folders[i]
		}
	}
	return -1, ""
}

func mayImport(from, to string) bool {
	fromRow, fromFolder := place(from)
	toRow, toFolder := place(to)
	return toRow >= 0 && (toRow < fromRow || toFolder == fromFolder)
}

func TestInternalLayout(t *testing.T) {
	const prefix = module + "/cmd/internal/"
	found := map[string]bool{}
	for path, p := range listPackages(t) {
		from, ok := strings.CutPrefix(path, prefix)
		if !ok {
			continue
		}
		row, folder := place(from)
		if found[folder] = true; row < 0 {
			t.Errorf("%s is in no row", from)
		}
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, prefix); ok && !mayImport(from, to) {
				t.Errorf("%s must not import %s", from, to)
			}
		}
	}
	for _, folder := range slices.Concat(rows...) {
		if !found[folder] {
			t.Errorf("%s has no package", folder)
		}
	}
	for _, tc := range []struct {
		from, to string
		want     bool
	}{
		{"store", "oracle", true},
		{"store", "admin/adminpb", true},
		{"rescue/repair", "rescue/integrity", true},
		{"oracle", "store", false},
		{"store", "admin", false},
		{"diagnose/survey", "member/members", false},
		{"node", "sim", false},
		{"node", "unlisted", false},
	} {
		if got := mayImport(tc.from, tc.to); got != tc.want {
			t.Errorf("%s importing %s: allowed %t", tc.from, tc.to, got)
		}
	}
}

const (
	nodeMethodsMax = 70
	startLinesMax  = 70
)

// nodeAdapters may hold a Node, because they only translate calls. Any other type takes what it uses.
var nodeAdapters = []string{"clusterView"}

// checkWiring returns what makes the package in dir more than wiring.
func checkWiring(dir fs.FS) (problems []string, err error) {
	names, err := fs.Glob(dir, "*.go")
	if err != nil {
		return nil, err
	}
	files, methods, startLines := token.NewFileSet(), 0, 0
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		src, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(files, name, src, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.TypeSpec:
				if mentionsNode(n.Type) && !slices.Contains(nodeAdapters, n.Name.Name) {
					problems = append(problems, n.Name.Name+" holds a Node")
				}
			case *ast.FuncDecl:
				if n.Recv == nil || !mentionsNode(n.Recv) {
					continue
				}
				if methods++; n.Name.Name == "start" {
					startLines = files.Position(n.End()).Line - files.Position(n.Pos()).Line + 1
				}
			}
		}
	}
	if methods > nodeMethodsMax {
		problems = append(problems, fmt.Sprintf("Node has %d methods", methods))
	}
	if startLines == 0 || startLines > startLinesMax {
		problems = append(problems, fmt.Sprintf("Node.start has %d lines", startLines))
	}
	return problems, nil
}

// mentionsNode reports whether a type refers to Node of its own package.
func mentionsNode(typ ast.Node) (found bool) {
	ast.Inspect(typ, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok && id.Name == "Node" {
			found = true
		}
		_, qualified := n.(*ast.SelectorExpr)
		return !qualified
	})
	return found
}

func TestNodeOnlyWires(t *testing.T) {
	if problems, err := checkWiring(os.DirFS("../node")); err != nil || len(problems) > 0 {
		t.Errorf("%q, %v; give the feature its own type or package", problems, err)
	}
	planted := "package node\ntype clusterView struct{ n *Node }\ntype other struct{ n health.Node }\n" +
		"type field struct{ n *Node }\ntype embedded struct{ *Node }\n" +
		strings.Repeat("func (n *Node) f() {}\n", nodeMethodsMax) + "func (n *Node) start() {" + strings.Repeat("\n", startLinesMax) + "}\n"
	want := []string{"field holds a Node", "embedded holds a Node", "Node has 71 methods", "Node.start has 71 lines"}
	if got, err := checkWiring(fstest.MapFS{"node.go": {Data: []byte(planted)}}); err != nil || !slices.Equal(got, want) {
		t.Errorf("planted: %q, %v", got, err)
	}
}
