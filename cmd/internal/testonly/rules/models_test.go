package rules

import (
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const modelSteps = "docs/design/models/protocol/*.pml"

// modelStep begins an inline, or a step in the loop of a process.
var modelStep = regexp.MustCompile(`^(inline |  :: (d_step|atomic) )`)

// functionNames returns names such as pd/order.Core.Apply and pd.decisionOf.
func functionNames(files []sourceFile) map[string]bool {
	names := map[string]bool{}
	for _, f := range files {
		for _, d := range f.Decls {
			fn, ok := d.(*ast.FuncDecl)
			switch {
			case !ok || f.test:
			case fn.Recv == nil:
				names[f.dir+"."+fn.Name.Name] = true
			default:
				names[f.dir+"."+firstName(fn.Recv.List[0].Type)+"."+fn.Name.Name] = true
			}
		}
	}
	return names
}

// checkModelNames returns the functions that a "// Go:" comment names and that do not exist, and the steps that have
// no such comment since the last empty line.
func checkModelNames(repo fs.FS, functions map[string]bool) (problems []string, err error) {
	files, err := fs.Glob(repo, modelSteps)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("no file matches %s", modelSteps)
	}
	for _, file := range files {
		text, err := fs.ReadFile(repo, file)
		if err != nil {
			return nil, err
		}
		named := false
		for i, line := range strings.Split(string(text), "\n") {
			list, ok := strings.CutPrefix(strings.TrimSpace(line), "// Go: ")
			named = ok || named && line != ""
			if modelStep.MatchString(line) && !named {
				problems = append(problems, fmt.Sprintf("%s:%d: the step names no function", file, i+1))
			}
			if !ok {
				continue
			}
			for name := range strings.SplitSeq(list, ", ") {
				if !functions[name] {
					problems = append(problems, fmt.Sprintf("%s:%d: there is no function %s", file, i+1, name))
				}
			}
		}
	}
	return problems, nil
}

func TestModelsNameTheirFunctions(t *testing.T) {
	repo := os.DirFS(root)
	problems, err := checkModelNames(repo, functionNames(parseProduct(t, repo)))
	if err != nil || len(problems) > 0 {
		t.Errorf("%v\n%s", err, strings.Join(problems, "\n"))
	}

	const file = "docs/design/models/protocol/a.pml"
	planted := fstest.MapFS{
		"p/q/a.go":      {Data: []byte("package q\nfunc f() {}\nfunc (*T[K]) m() {}\n")},
		"p/q/a_test.go": {Data: []byte("package q\nfunc g() {}\n")},
		file:            {Data: []byte("// Go: p/q.f, p/q.T.m\ninline a() {}\n\ninline b() {}\n  // Go: p/q.m, p/q.g\n  :: d_step {}\n\n  :: atomic {}\n")},
	}
	want := []string{
		file + ":4: the step names no function", file + ":5: there is no function p/q.m",
		file + ":5: there is no function p/q.g", file + ":8: the step names no function",
	}
	problems, err = checkModelNames(planted, functionNames(parseProduct(t, planted)))
	if err != nil || !slices.Equal(problems, want) {
		t.Errorf("planted: %q, %v", problems, err)
	}
}
