package doctor

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the reference of the findings")

const (
	referencePath  = "../../../../../docs/operations/doctor.md"
	rewriteCommand = "cmd/dist/go test ./cmd/internal/server/diagnose/doctor -run TestReference -rewrite"
	referenceHead  = `# The doctor's findings

<!-- Generated from cmd/internal/server/diagnose/doctor/entries_test.go by: %s -->

This page lists every finding of %s and the [status page](monitoring.md#status-page). [The doctor](troubleshooting.md) prints the next commands to run with each, and some have further advice here.

Each finding appears here under its code. Scripts can match that, the severity and the area in the fields %s. A finding is *critical* if requests fail or data is at risk, and otherwise a *warning*.

For each report, a node observes itself for %s; that is the *observation* below. *Recent* figures cover about the last half minute. The doctor reports only current problems, so use [metrics](metrics.md) for past ones. It skips a check on a member whose release does not report what the check needs.
`
)

// traits are the severities and areas with which a code has been seen.
type traits struct{ severities, areas []string }

func observedTraits() map[string]traits {
	add := func(list []string, s string) []string {
		return slices.Compact(slices.Sorted(slices.Values(append(list, s))))
	}
	byCode := map[string]traits{}
	for _, tc := range findingCases() {
		s := healthy()
		tc.change(s)
		for _, f := range Diagnose(s.Survey).Findings {
			seen := byCode[f.Code]
			byCode[f.Code] = traits{add(seen.severities, string(f.Severity)), add(seen.areas, string(f.Area))}
		}
	}
	return byCode
}

func reference() string {
	byCode := observedTraits()
	oneOf := func(list []string) string { return "`" + strings.Join(list, "` or `") + "`" }
	var body strings.Builder
	for _, s := range sections {
		fmt.Fprintf(&body, "\n## %s\n", s.title)
		for _, e := range s.entries {
			seen := byCode[e.code]
			fmt.Fprintf(&body, "\n### %s\n\n%s\n\n", e.code, e.meaning)
			fmt.Fprintf(&body, "- **Severity:** %s. **Area:** %s.\n", oneOf(seen.severities), oneOf(seen.areas))
			if e.threshold != "" {
				fmt.Fprintf(&body, "- **Threshold:** %s\n", e.threshold)
			}
			if e.action != "" {
				fmt.Fprintf(&body, "- **What to do:** %s\n", e.action)
			}
		}
	}
	head := fmt.Sprintf(referenceHead, rewriteCommand, "`braid doctor`", "`code`, `severity` and `area` of `braid doctor -o json`", period(Observation))
	return head + body.String()
}

func TestReferenceIsCurrent(t *testing.T) {
	want := reference()
	if *rewrite {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s is outdated; run: %s", referencePath, rewriteCommand)
	}
}

func TestReferenceCoversEveryFinding(t *testing.T) {
	codes, byCode := codesInSource(t), observedTraits()
	for _, s := range sections {
		for _, e := range s.entries {
			if !codes[e.code] {
				t.Errorf("%s has two entries, or no check reports it", e.code)
			}
			delete(codes, e.code)
			if e.meaning == "" {
				t.Errorf("the entry of %s lacks its meaning", e.code)
			}
			if len(byCode[e.code].severities) == 0 {
				t.Errorf("%s needs a case in findingCases", e.code)
			}
		}
	}
	for _, code := range slices.Sorted(maps.Keys(codes)) {
		t.Errorf("%s needs an entry in entries_test.go", code)
	}
}

// codesInSource returns what the package assigns to fields named Code. It finds the checks that have no test, too.
func codesInSource(t *testing.T) map[string]bool {
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	codes, files := map[string]bool{}, token.NewFileSet()
	note := func(field, value ast.Expr) {
		if selector, ok := field.(*ast.SelectorExpr); ok {
			field = selector.Sel
		}
		if id, ok := field.(*ast.Ident); !ok || id.Name != "Code" {
			return
		}
		if literal, ok := value.(*ast.BasicLit); ok {
			codes[strings.Trim(literal.Value, `"`)] = true
		} else {
			t.Errorf("%v: a finding's code must be a string literal", files.Position(value.Pos()))
		}
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.KeyValueExpr:
				note(n.Key, n.Value)
			case *ast.AssignStmt:
				for i, field := range n.Lhs {
					note(field, n.Rhs[min(i, len(n.Rhs)-1)]) // one call may give all values
				}
			}
		}
	}
	return codes
}
