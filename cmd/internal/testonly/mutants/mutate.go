package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"slices"
	"strconv"
	"strings"
)

const (
	switchDir     = "internal/testonly/mutant"
	switchPackage = "braid/" + switchDir
)

// mutate returns the files of the test build that differ from the module's. It reports every site that no longer applies.
func mutate(module fs.FS, sites []site) (map[string][]byte, error) {
	sources := map[string]*source{}
	var stale []error
	for _, s := range sites {
		if sources[s.file] == nil {
			src, err := readSource(module, s.file)
			if err != nil {
				stale = append(stale, fmt.Errorf("mutant %s no longer applies: %w", s.mutant, err))
				continue
			}
			sources[s.file] = src
		}
		if err := sources[s.file].add(s); err != nil {
			stale = append(stale, fmt.Errorf("mutant %s no longer applies to %s in %s: %w", s.mutant, s.decl, s.file, err))
		}
	}
	if len(stale) > 0 {
		return nil, errors.Join(stale...)
	}
	files := map[string][]byte{switchDir + "/built.go": fmt.Appendf(nil, "package mutant\n\nfunc init() { built = %#v }\n", names(sites))}
	for name, src := range sources {
		files[name] = src.mutated()
	}
	return files, nil
}

// names returns the sorted names of the mutants.
func names(sites []site) (all []string) {
	for _, s := range sites {
		all = append(all, s.mutant)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// source is a shipped file, and the text that its sites add.
type source struct {
	text  string
	file  *ast.File
	wraps []wrap
}

// span is a range of a file's bytes.
type span struct{ from, to int }

type wrap struct {
	span
	prefix, suffix string
}

func readSource(module fs.FS, name string) (*source, error) {
	text, err := fs.ReadFile(module, name)
	if err != nil {
		return nil, err
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	return &source{text: string(text), file: file}, err
}

func (s *source) offset(p token.Pos) int { return int(p - s.file.FileStart) }

func (s *source) spanOf(n ast.Node) span { return span{s.offset(n.Pos()), s.offset(n.End())} }

func (s *source) textOf(n ast.Node) string { return s.text[s.offset(n.Pos()):s.offset(n.End())] }

func (s *source) imports(path string) bool {
	return slices.ContainsFunc(s.file.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == strconv.Quote(path) })
}

// add finds a site's place, and records its text.
func (s *source) add(at site) error {
	e := at.edit
	var found []span
	switch e.target {
	case fileEnd:
		found = []span{{len(s.text), len(s.text)}}
	case importEnd:
		if s.imports(e.anchor) {
			return nil
		}
		end := s.offset(s.file.Name.End())
		found = []span{{end, end}}
	default:
		for _, body := range s.bodies(at.decl) {
			found = append(found, s.matches(body, e)...)
		}
	}
	if len(found) != 1 {
		return fmt.Errorf("%d matches of %q, want 1", len(found), cmp.Or(e.anchor, at.decl))
	}
	name := strconv.Quote(at.mutant)
	expand := strings.NewReplacer("$name", name, "$on", "mutant.On("+name+")")
	w := wrap{found[0], expand.Replace(e.prefix), expand.Replace(e.suffix)}
	if !slices.Contains(s.wraps, w) { // two mutants may need the same import
		s.wraps = append(s.wraps, w)
	}
	return nil
}

// bodies returns the braced parts of the functions, methods and structs with a name.
func (s *source) bodies(name string) (bodies []ast.Node) {
	for n := range ast.Preorder(s.file) {
		switch d := n.(type) {
		case *ast.FuncDecl:
			if d.Name.Name == name && d.Body != nil {
				bodies = append(bodies, d.Body)
			}
		case *ast.TypeSpec:
			if t, ok := d.Type.(*ast.StructType); ok && d.Name.Name == name {
				bodies = append(bodies, t.Fields)
			}
		}
	}
	return bodies
}

// matches compares syntax nodes rather than text, so an anchor cannot match a comment or half of an expression.
func (s *source) matches(body ast.Node, e edit) (found []span) {
	if e.target == bodyStart {
		start := s.offset(body.Pos()) + len("{")
		return []span{{start, start}}
	}
	for n := range ast.Preorder(body) {
		if x, ok := n.(ast.Expr); ok && e.target == expression && s.textOf(x) == e.anchor {
			if pair, ok := x.(*ast.KeyValueExpr); ok {
				x = pair.Value
			}
			found = append(found, s.spanOf(x))
		}
		for _, stmt := range statementsOf(n) {
			if e.target == statement && strings.HasPrefix(s.textOf(stmt), e.anchor) {
				found = append(found, s.spanOf(stmt))
			}
		}
	}
	return found
}

func statementsOf(n ast.Node) []ast.Stmt {
	switch n := n.(type) {
	case *ast.BlockStmt:
		return n.List
	case *ast.CaseClause:
		return n.Body
	case *ast.CommClause:
		return n.Body
	}
	return nil
}

// mutated returns the file with all its edits.
func (s *source) mutated() []byte {
	// Syntax nodes nest, so it is enough to open the outer one first and to close it last.
	slices.SortStableFunc(s.wraps, func(a, b wrap) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(b.to, a.to)) })
	opening, closing := map[int]string{}, map[int]string{}
	for _, w := range s.wraps {
		opening[w.from] += w.prefix
		closing[w.to] = w.suffix + closing[w.to]
	}
	opening[s.offset(s.file.Name.End())] += "; import " + strconv.Quote(switchPackage)
	var out []byte
	for i := range len(s.text) {
		out = append(out, closing[i]+opening[i]...)
		out = append(out, s.text[i])
	}
	// The last line uses the import in a file that only gains declarations.
	return append(out, opening[len(s.text)]+"var _ = mutant.On\n"...)
}
