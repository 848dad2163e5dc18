package rules

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const simulator = module + "/cmd/internal/testonly/sim"

// looseMutants are the switches that are not fields of a Mutants type, by package.
var looseMutants = map[string][]string{
	module + "/leasesvc":   {"NoExtend", "NoConfirm", "NoHandover", "RenewEnding"},
	module + "/router/txn": {"SkipReaders", "Unordered"},
}

// compiledPackage is what `go list -export` says of a package.
type compiledPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string // without tests
}

// typeChecker checks source files against the compiled packages that they import.
type typeChecker struct {
	fset     *token.FileSet
	importer types.Importer
	packages []compiledPackage // of the module
}

func newTypeChecker(t *testing.T) *typeChecker {
	cmd := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles", module+"/...")
	// The default would list cmd/braid's dependencies twice. A profile in GOFLAGS wins, and its packages are compiled already.
	cmd.Env = append(os.Environ(), "GOFLAGS=-pgo=off "+os.Getenv("GOFLAGS"))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	c, exports := &typeChecker{fset: token.NewFileSet()}, map[string]string{}
	for dec := json.NewDecoder(bytes.NewReader(out)); dec.More(); {
		var p compiledPackage
		if err := dec.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if exports[p.ImportPath] = p.Export; within(p.ImportPath, module) {
			c.packages = append(c.packages, p)
		}
	}
	c.importer = importer.ForCompiler(c.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	return c
}

// parse reads the named file if src is nil.
func (c *typeChecker) parse(t *testing.T, name string, src any) *ast.File {
	f, err := parser.ParseFile(c.fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func isMutants(t types.Type) bool {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		t = p.Elem()
	}
	named, ok := types.Unalias(t).(*types.Named)
	return ok && strings.HasSuffix(named.Obj().Name(), "Mutants")
}

// isSwitch reports whether e selects a field that turns a rule off. A field that is itself a Mutants is none.
func isSwitch(info *types.Info, e ast.Expr) bool {
	x, ok := ast.Unparen(e).(*ast.SelectorExpr)
	sel := info.Selections[x]
	if !ok || sel == nil || sel.Kind() != types.FieldVal || isMutants(sel.Type()) {
		return false
	}
	owner := sel.Recv()
	for _, i := range sel.Index()[:len(sel.Index())-1] { // through embedded fields
		if p, ok := owner.Underlying().(*types.Pointer); ok {
			owner = p.Elem()
		}
		owner = owner.Underlying().(*types.Struct).Field(i).Type()
	}
	return isMutants(owner) || isLoose(sel.Obj())
}

func isLoose(o types.Object) bool {
	field, ok := o.(*types.Var)
	return ok && field.IsField() && slices.Contains(looseMutants[field.Pkg().Path()], field.Name())
}

// setsMutant reports whether a node can turn a switch on, other than by passing a switch or a whole Mutants value along.
func setsMutant(info *types.Info, n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, e := range n.Lhs {
			if isSwitch(info, e) && (len(n.Rhs) != len(n.Lhs) || !isSwitch(info, n.Rhs[i])) {
				return true
			}
		}
	case *ast.IncDecStmt:
		return isSwitch(info, n.X)
	case *ast.RangeStmt:
		return isSwitch(info, n.Key) || isSwitch(info, n.Value)
	case *ast.UnaryExpr:
		return n.Op == token.AND && isSwitch(info, n.X)
	case *ast.CallExpr: // a conversion
		return info.Types[n.Fun].IsType() && isMutants(info.TypeOf(n)) && !isMutants(info.TypeOf(n.Args[0]))
	case *ast.CompositeLit:
		return slices.ContainsFunc(n.Elts, func(e ast.Expr) bool {
			if kv, ok := e.(*ast.KeyValueExpr); ok {
				if key, ok := kv.Key.(*ast.Ident); ok && isLoose(info.Uses[key]) {
					return true
				}
				e = kv.Value
			}
			return isMutants(info.TypeOf(n)) && !isMutants(info.TypeOf(e))
		})
	}
	return false
}

// mutantsSet returns the places where the files of a package set a mutant.
func (c *typeChecker) mutantsSet(t *testing.T, path string, files ...*ast.File) (places []token.Position) {
	info := &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{},
	}
	if _, err := (&types.Config{Importer: c.importer}).Check(path, c.fset, files, info); err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		for n := range ast.Preorder(f) {
			if setsMutant(info, n) {
				places = append(places, c.fset.Position(n.Pos()))
			}
		}
	}
	return places
}

// A mutant turns a safety rule off, so only tests and the simulator may set one.
func TestProductSetsNoMutants(t *testing.T) {
	c, simulated := newTypeChecker(t), false
	for _, p := range c.packages {
		var files []*ast.File
		for _, name := range p.GoFiles {
			files = append(files, c.parse(t, filepath.Join(p.Dir, name), nil))
		}
		for _, place := range c.mutantsSet(t, p.ImportPath, files...) {
			if p.ImportPath == simulator {
				simulated = true
			} else {
				t.Errorf("%v sets a mutant", place)
			}
		}
	}
	if !simulated {
		t.Error("the simulator's mutants were not found")
	}
}

func TestPlantedMutantsAreFound(t *testing.T) {
	const source = `package p
import ("braid/leasesvc"; "braid/pd"; "braid/pd/order"; "braid/raftstore/reconfig"; "braid/region"; "braid/router/txn")
type alias = order.Mutants
type wrapper struct{ *pd.Mutants }
func f(cfg *region.Config, m order.Mutants, w wrapper, core *leasesvc.Core, on bool) {
	_, _ = reconfig.Mutants{}, txn.Coordinator{}
	%s
}`
	c := newTypeChecker(t)
	for statement, forbidden := range map[string]bool{
		"cfg.Mutants.NoFence = on":                          true,
		"on, (cfg.Mutants.Reconfig.NoCopyCheck) = true, on": true,
		"w.Delta = true":                                    true,
		"m.DecidedMax++":                                    true,
		"for m.DecidedMax = range 2 {}":                     true,
		"_ = &m.Delta":                                      true,
		"cfg.Mutants = region.Mutants{NoFence: true}":       true,
		"_ = []*alias{{Delta: on}}":                         true,
		"_ = txn.RevocationMutants{true, true}":             true,
		"type t alias; m = alias(t{Delta: true})":           true,
		"core.NoExtend = !m.Delta":                          true,
		"on, core.NoExtend = m.Delta, on":                   true,
		"core.NoExtend = true":                              true,
		"_ = txn.Coordinator{SkipReaders: true}":            true,

		"on = m.Delta || core.NoExtend":       false,
		"core.NoExtend = m.Delta":             false,
		"cfg.Mutants = region.Mutants{}":      false,
		"w.Mutants.Mutants = m":               false,
		"w.Mutants = &pd.Mutants{Mutants: m}": false,
		"_, cfg.Life = &cfg.Mutants, 1":       false,
	} {
		places := c.mutantsSet(t, "p", c.parse(t, "p.go", fmt.Sprintf(source, statement)))
		if (len(places) > 0) != forbidden {
			t.Errorf("%s: found at %v, want forbidden=%v", statement, places, forbidden)
		}
	}
}
