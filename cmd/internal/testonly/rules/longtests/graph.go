package main

import (
	"go/ast"
	"regexp"
	"slices"
)

// short stands for testing.Short among the names. No identifier has a dot.
const short = "testing.Short"

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)

// graph is the declarations of a package's test files.
type graph struct {
	users map[string][]string // by name, the declarations that mention it
	tests []string
	// receivers has the types of the methods with a name. inProduct has the names in the package's other files.
	receivers map[string][]string
	inProduct map[string]bool
}

func newGraph() *graph {
	return &graph{users: map[string][]string{}, receivers: map[string][]string{}, inProduct: map[string]bool{}}
}

func (g *graph) addProduct(file *ast.File) {
	for _, name := range namesIn(file) {
		g.inProduct[name] = true
	}
}

func (g *graph) addTests(file *ast.File) {
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			g.addFunc(d)
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				g.addSpec(spec)
			}
		}
	}
}

func (g *graph) addFunc(f *ast.FuncDecl) {
	name := f.Name.Name
	g.addUses(name, f)
	if f.Recv == nil {
		if testName.MatchString(name) && name != "TestMain" {
			g.tests = append(g.tests, name)
		}
		return
	}
	g.receivers[name] = append(g.receivers[name], namesIn(f.Recv.List[0].Type)...)
}

func (g *graph) addSpec(spec ast.Spec) {
	switch s := spec.(type) {
	case *ast.TypeSpec:
		g.addUses(s.Name.Name, s)
	case *ast.ValueSpec:
		for _, name := range s.Names {
			g.addUses(name.Name, s)
		}
	}
}

func (g *graph) addUses(user string, code ast.Node) {
	for _, name := range namesIn(code) {
		g.users[name] = append(g.users[name], user)
	}
}

// namesIn leaves out the blank identifier.
func namesIn(code ast.Node) (names []string) {
	for node := range ast.Preorder(code) {
		if id, ok := node.(*ast.Ident); ok && id.Name != "_" {
			names = append(names, id.Name)
		}
	}
	return names
}

// markShort renames a file's uses of testing.Short to short, however it imports the package.
func markShort(file *ast.File) {
	for _, imported := range file.Imports {
		if imported.Path.Value != `"testing"` {
			continue
		}
		qualifier := "testing"
		if imported.Name != nil {
			qualifier = imported.Name.Name
		}
		for node := range ast.Preorder(file) {
			switch n := node.(type) {
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok && pkg.Name == qualifier && n.Sel.Name == "Short" {
					n.Sel.Name = short
				}
			case *ast.Ident:
				if qualifier == "." && n.Name == "Short" {
					n.Name = short
				}
			}
		}
	}
}

// usersOf returns the names that lead to one, directly or not.
func (g *graph) usersOf(name string) map[string]bool {
	reached := map[string]bool{}
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		used := queue[0]
		users := g.users[used]
		if ast.IsExported(used) || g.inProduct[used] {
			// Other code may call such a method through an interface, for any test that has its type.
			users = slices.Concat(users, g.receivers[used])
		}
		for _, user := range users {
			if !reached[user] {
				reached[user] = true
				queue = append(queue, user)
			}
		}
	}
	return reached
}

// longTests returns the tests that may depend on -short.
func (g *graph) longTests() []string {
	reached := g.usersOf(short)
	if reached["TestMain"] || reached["init"] || reached["_"] { // these run before every test
		return g.tests
	}
	return slices.DeleteFunc(slices.Clone(g.tests), func(test string) bool { return !reached[test] })
}
