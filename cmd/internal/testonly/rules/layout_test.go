package rules

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// rows lists the folders of cmd/internal from the bottom up. A package imports only from lower rows or its own folder.
var rows = [][]string{
	{"base/endpoint", "base/notation", "base/task", "base/trust", "server/admin/adminpb", "server/standby/standbypb"},
	{"base/resources", "base/version", "server/autocompact", "server/listeners", "server/orderlog"},
	{"base/config", "base/disk", "server/peercall"},
	{"corruption", "server/fencehold", "server/oracle"},
	{"recovery/raise", "server/store", "server/usage"},
	{"backup", "server/admin", "server/limit"},
	{"recovery", "server/diagnose", "server/member", "server/standby"},
	{"server", "server/node"},
	{"tools"},
	{"testonly"},
}

// place returns the row and the innermost listed folder of a package below cmd/internal, or -1.
func place(rel string) (row int, folder string) {
	row = -1
	for i, folders := range rows {
		for _, f := range folders {
			// A new part of the server needs a row of its own.
			if len(f) > len(folder) && (rel == f || f != "server" && within(rel, f)) {
				row, folder = i, f
			}
		}
	}
	return row, folder
}

func mayImport(from, to string) bool {
	fromRow, fromFolder := place(from)
	toRow, toFolder := place(to)
	return toRow >= 0 && (toRow < fromRow || toFolder == fromFolder)
}

func TestInternalLayout(t *testing.T) {
	const prefix = module + "/cmd/internal/"
	found := map[string]bool{}
	for name, p := range listPackages(t) {
		from, ok := strings.CutPrefix(name, prefix)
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
		{"server/store", "server/oracle", true},
		{"server/store", "server/admin/adminpb", true},
		{"corruption/repair", "corruption/integrity", true},
		{"server/oracle", "server/store", false},
		{"server/store", "server/admin", false},
		{"server/diagnose/survey", "server/member/members", false},
		{"server/node", "tools/cli", false},
		{"tools/cli", "testonly/sim", false},
		{"tools/cli", "server/unlisted", false},
	} {
		if got := mayImport(tc.from, tc.to); got != tc.want {
			t.Errorf("%s importing %s: allowed %t", tc.from, tc.to, got)
		}
	}
}

func TestMapOfTheCodeListsTheFolders(t *testing.T) {
	page, err := os.ReadFile(path.Join(root, "docs/development/code.md"))
	if err != nil {
		t.Fatal(err)
	}
	got, want := map[string]string{}, map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \| ([^|]+) \|`).FindAllStringSubmatch(string(page), -1) {
		for folder := range strings.SplitSeq(row[2], ", ") {
			got[strings.Trim(folder, "`")] = row[1]
		}
	}
	for i, folders := range rows {
		for _, folder := range folders {
			want[folder] = fmt.Sprint(i + 1)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the map of the code has the layers\n%v, want\n%v", got, want)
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

const (
	methodsMax      = 80
	commandLinesMax = 7000 // cmd/braid only parses flags and prints
)

// largeTypes were over methodsMax before there was a limit, and may only shrink.
var largeTypes = map[string]int{"raftstore.Group": 109}

func checkSizes(files []sourceFile) (problems []string) {
	methods, commandLines := map[string]int{}, 0
	for _, f := range files {
		if f.test {
			continue
		}
		if f.dir == "cmd/braid" {
			commandLines += f.lines
		}
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv != nil {
				methods[f.dir+"."+firstName(fn.Recv.List[0].Type)]++
			}
		}
	}
	for _, typ := range slices.Sorted(maps.Keys(methods)) {
		if methods[typ] > max(methodsMax, largeTypes[typ]) {
			problems = append(problems, fmt.Sprintf("%s has %d methods", typ, methods[typ]))
		}
	}
	if commandLines >= commandLinesMax {
		problems = append(problems, fmt.Sprintf("cmd/braid has %d lines", commandLines))
	}
	return problems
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

func TestSizes(t *testing.T) {
	for _, problem := range checkSizes(parseProduct(t, os.DirFS(root))) {
		t.Errorf("%s; give the feature its own type or package", problem)
	}
	methods := func(receiver string, n int) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p\n" + strings.Repeat("func (x "+receiver+") f() {}\n", n))}
	}
	got := checkSizes(parseProduct(t, fstest.MapFS{
		"gateway/a.go": methods("*Server", 90), "gateway/b.go": methods("Server", 1),
		"raftstore/a.go": methods("*Group", 109), "raftstore/a_test.go": methods("*Group", 1),
		"pd/a.go": methods("*Replica[K]", 81), "pd/b.go": methods("Machine", 80), "cmd/internal/testonly/sim/a.go": methods("World", 81),
		"cmd/braid/a.go": {Data: []byte("package main" + strings.Repeat("\n", commandLinesMax))},
	}))
	if want := []string{"gateway.Server has 91 methods", "pd.Replica has 81 methods", "cmd/braid has 7000 lines"}; !slices.Equal(got, want) {
		t.Errorf("planted: %q", got)
	}
}
