package rules

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// layers are the folders of cmd/internal, from the top down. A package imports only from its own and later ones.
var layers = []string{"testonly", "tools", "server", "recovery", "backup", "corruption", "rpc", "base"}

// layerOf returns the index in layers of a package below cmd/internal, or -1.
func layerOf(rel string) int {
	folder, _, _ := strings.Cut(rel, "/")
	return slices.Index(layers, folder)
}

func mayImport(from, to string) bool {
	return layerOf(from) >= 0 && layerOf(to) >= layerOf(from)
}

func TestInternalLayout(t *testing.T) {
	const prefix = module + "/cmd/internal/"
	for name, p := range listPackages(t) {
		from, ok := strings.CutPrefix(name, prefix)
		if !ok {
			continue
		}
		if layerOf(from) < 0 {
			t.Errorf("%s is in no layer", from)
		}
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, prefix); ok && !mayImport(from, to) {
				t.Errorf("%s must not import %s", from, to)
			}
		}
	}
	for _, tc := range []struct {
		from, to string
		want     bool
	}{
		{"server/store", "rpc/oracle", true},
		{"corruption/repair", "corruption/integrity", true},
		{"backup/changes", "server/admin", false},
		{"base/config", "rpc/peercall", false},
		{"server/node", "tools/cli", false},
		{"tools/cli", "testonly/sim", false},
		{"tools/cli", "unlisted", false},
	} {
		if got := mayImport(tc.from, tc.to); got != tc.want {
			t.Errorf("%s importing %s: allowed %t", tc.from, tc.to, got)
		}
	}
}

func TestMapOfTheCodeListsTheLayers(t *testing.T) {
	page, err := os.ReadFile(path.Join(root, "docs/development/code.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## `cmd/internal`")
	section, _, _ = strings.Cut(section, "\n## ")
	var listed []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|").FindAllStringSubmatch(section, -1) {
		listed = append(listed, row[1])
	}
	if !slices.Equal(listed, layers) {
		t.Errorf("the map of the code has the layers %v, want %v", listed, layers)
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
	if problems, err := checkWiring(os.DirFS("../../server/node")); err != nil || len(problems) > 0 {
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

// sourceFile is a parsed Go file of the product, or of its tests.
type sourceFile struct {
	*ast.File
	dir   string
	test  bool
	lines int
}

// parseProduct leaves out generated code, the simulator and the process-level suites.
func parseProduct(t *testing.T, repo fs.FS) (files []sourceFile) {
	t.Helper()
	err := fs.WalkDir(repo, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (skipDir(d.Name()) || within(name, "cmd/tests", "cmd/internal/testonly/sim")):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, ".pb.go"):
			return nil
		}
		src, err := fs.ReadFile(repo, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, src, parser.SkipObjectResolution)
		files = append(files, sourceFile{file, path.Dir(name), strings.HasSuffix(name, "_test.go"), strings.Count(string(src), "\n")})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// commandLinesMax keeps cmd/braid to parsing flags and printing.
const commandLinesMax = 7000

func TestCommandOnlyParsesAndPrints(t *testing.T) {
	lines := 0
	for _, f := range parseProduct(t, os.DirFS(root)) {
		if f.dir == "cmd/braid" && !f.test {
			lines += f.lines
		}
	}
	if lines == 0 || lines >= commandLinesMax {
		t.Errorf("cmd/braid has %d lines; give the feature its own package", lines)
	}
}

// firstName returns T for the receivers T, *T and *T[K].
func firstName(receiver ast.Expr) string {
	for n := range ast.Preorder(receiver) {
		if id, ok := n.(*ast.Ident); ok {
			return id.Name
		}
	}
	return ""
}
