package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func module(files map[string]string) fstest.MapFS {
	m := fstest.MapFS{}
	for name, code := range files {
		m[name] = &fstest.MapFile{Data: []byte("package p; import \"testing\"\n" + code)}
	}
	return m
}

func TestSelection(t *testing.T) {
	for way, code := range map[string]string{
		"directly":          `func TestLong() { if testing.Short() {} }`,
		"a renamed import":  `import other "testing"; func TestLong() { if other.Short() {} }`,
		"a dot import":      `import . "testing"; func TestLong() { if Short() {} }`,
		"helpers":           `func TestLong() { outer() }; func outer() { outer(); skip() }`,
		"a method":          `func TestLong() { start().fill() }; func (*cluster) fill() { skip() }`,
		"an interface":      `func TestLong() { product.Run(&fake[int]{}) }; func (*fake[T]) Size() { skip() }`,
		"a local interface": `func TestLong() { run(fake{}) }; func (fake) size() { skip() }`,
		"a table":           `func TestLong() { for range cases {} }; var cases = []func(){skip}`,
	} {
		args, err := arguments(module(map[string]string{
			"a/a_test.go":          code,
			"a/helper_test.go":     `func skip() { if testing.Short() {} }; func TestQuick() { var _ cluster; disk.Short() }`,
			"a/a.go":               `func run(s sizer) { s.size() }`,
			"b/b_test.go":          `func TestOther() { skip() }`,
			"a/testdata/a_test.go": `not Go`,
			"nested/go.mod":        ``,
			"nested/n_test.go":     `func TestNested() { testing.Short() }`,
		}))
		if got := strings.Join(args, " "); err != nil || got != "-run ^(TestLong)$ ./a" {
			t.Errorf("through %s: %q, %v", way, got, err)
		}
	}
}

func TestSetupSelectsTheWholePackage(t *testing.T) {
	for _, setup := range []string{`func TestMain() { seeds = 1; testing.Short() }`, `func init() { testing.Short() }`} {
		args, err := arguments(module(map[string]string{"a/a_test.go": setup + `; func TestA() {}; func FuzzB() {}`}))
		if got := strings.Join(args, " "); err != nil || got != "-run ^(FuzzB|TestA)$ ./a" {
			t.Errorf("%s: %q, %v", setup, got, err)
		}
	}
}

func TestRefusals(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"h/h.go uses testing.Short": {"h/h.go": `func Skip() { testing.Short() }`},
		"no test calls":             {"a/a_test.go": `func TestA() {}`},
		"a/a_test.go:2":             {"a/a_test.go": `not Go`},
	} {
		if _, err := arguments(module(files)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
