package main

import (
	"go/format"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

var repository = os.DirFS("../../../..")

func TestEveryMutantApplies(t *testing.T) {
	files, err := mutate(repository, table)
	if err != nil {
		t.Fatal(err)
	}
	for name, src := range files {
		if _, err := format.Source(src); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEveryMutantHasATest(t *testing.T) {
	packages, _, err := findTests(repository)
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, dir := range packages {
		for _, pattern := range []string{"*.go", "testdata/*/*"} {
			files, err := fs.Glob(repository, path.Join(dir, pattern))
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range files {
				if info, err := fs.Stat(repository, name); err == nil && info.IsDir() {
					continue
				}
				text, err := fs.ReadFile(repository, name)
				if err != nil {
					t.Fatal(err)
				}
				all.Write(text)
			}
		}
	}
	for _, name := range names(table) {
		if !strings.Contains(all.String(), strconv.Quote(name)) && !strings.Contains(all.String(), "mut="+name) {
			t.Errorf("no test names the mutant %s", name)
		}
	}
}

var sample = fstest.MapFS{"p.go": {Data: []byte(`package p
func f(a, b bool) {
	// g(1)
	if a || b && !a { g(0) }
}
`)}}

func TestEditsNest(t *testing.T) {
	files, err := mutate(sample, []site{
		{"inner", "p.go", "f", and("b", "x")},
		{"outer", "p.go", "f", or("b && !a", "y")},
		{"skip", "p.go", "f", skip("g(")},
		{"next", "p.go", "f", after("g(", "h()")},
	})
	const want = `if a || ((((b) && (!mutant.On("inner") || (x))) && !a) || mutant.On("outer") && (y)) { ` +
		`if mutant.On("skip") {  } else { g(0); if mutant.On("next") { h() } } }`
	if lines := strings.Split(string(files["p.go"]), "\n"); err != nil || strings.TrimSpace(lines[3]) != want {
		t.Errorf("%v\n%s", err, files["p.go"])
	}
}

func TestStaleSitesAreRefused(t *testing.T) {
	for _, s := range []site{
		{"missing file", "q.go", "f", first("return")},
		{"missing function", "p.go", "g", first("return")},
		{"ambiguous", "p.go", "f", never("a")},
		{"half an expression", "p.go", "f", never("a || b")},
		{"comment", "p.go", "f", skip("g(1)")},
	} {
		if _, err := mutate(sample, []site{s}); err == nil || !strings.Contains(err.Error(), s.mutant) {
			t.Errorf("%s: %v", s.mutant, err)
		}
	}
}

func TestSelection(t *testing.T) {
	file := func(code string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p; import " + strconv.Quote(switchPackage) + "\n" + code)}
	}
	module := fstest.MapFS{"a/a_test.go": file(`func TestA() { mutant.Set() }; func TestB() {}`), "b/b_test.go": file(`func TestC() {}`)}
	if packages, tests, err := findTests(module); err != nil || !slices.Equal(packages, []string{"./a"}) || !slices.Equal(tests, []string{"TestA"}) {
		t.Errorf("%q, %q, %v", packages, tests, err)
	}
	module["b/b_test.go"] = file(`func helper() { mutant.Set() }`)
	if _, _, err := findTests(module); err == nil {
		t.Error("a helper may set a mutant")
	}
}
