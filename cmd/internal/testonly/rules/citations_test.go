package rules

import (
	"go/scanner"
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

const ruleIndex = "docs/design/rules.md"

var (
	// Except for N0, rules are numbered from 1 to 19, which leaves out LSM level zero and percentiles.
	ruleName = regexp.MustCompile(`\b(?:N0|(?:[A-Z]|C-)(?:1[0-9]|[1-9]))\b`)
	indexRow = regexp.MustCompile(`(?m)^\| (` + ruleName.String() + `) \| \S`)
	pageRow  = regexp.MustCompile(`(?m)^\| \[.+\]\((\S+)\) \| (.+) \|$`)
	docPath  = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
)

// prose returns the comments of a Go file, and its strings unless those are test data or generated.
func prose(file string, src []byte) string {
	withStrings := !strings.HasSuffix(file, "_test.go") && !strings.HasSuffix(file, ".pb.go")
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(src)), src, nil, scanner.ScanComments)
	var text strings.Builder
	for {
		switch _, tok, lit := s.Scan(); {
		case tok == token.EOF:
			return text.String()
		case tok == token.COMMENT, tok == token.STRING && withStrings:
			text.WriteString(lit + "\n")
		}
	}
}

// unresolvedCitations returns "file: citation" for each rule or document that a Go comment, message or design
// page cites and that does not exist.
func unresolvedCitations(repo fs.FS) ([]string, error) {
	index, err := fs.ReadFile(repo, ruleIndex)
	if err != nil {
		return nil, err
	}
	defined := map[string]bool{}
	for _, row := range indexRow.FindAllSubmatch(index, -1) {
		defined[string(row[1])] = true
	}
	// A rule listed beside a page counts only if that page states it.
	for _, row := range pageRow.FindAllStringSubmatch(string(index), -1) {
		page, err := fs.ReadFile(repo, path.Join(path.Dir(ruleIndex), row[1]))
		if err != nil {
			return nil, err
		}
		for _, name := range ruleName.FindAllString(row[2], -1) {
			defined[name] = strings.Contains(string(page), "**"+name+". ")
		}
	}
	var unresolved []string
	err = fs.WalkDir(repo, ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && file != "." && skipDir(d.Name()) {
			return fs.SkipDir
		}
		isGo := path.Ext(file) == ".go"
		isDesign := path.Ext(file) == ".md" && path.Dir(file) == path.Dir(ruleIndex)
		if !isGo && !isDesign {
			return nil
		}
		src, err := fs.ReadFile(repo, file)
		if err != nil {
			return err
		}
		text := string(src)
		if isGo {
			text = prose(file, src)
		}
		for _, name := range ruleName.FindAllString(text, -1) {
			if !defined[name] {
				unresolved = append(unresolved, file+": "+name)
			}
		}
		for _, doc := range docPath.FindAllString(text, -1) {
			if _, err := fs.Stat(repo, doc); err != nil {
				unresolved = append(unresolved, file+": "+doc)
			}
		}
		return nil
	})
	return unresolved, err
}

func TestCitationsResolve(t *testing.T) {
	unresolved, err := unresolvedCitations(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	for _, citation := range unresolved {
		t.Errorf("%s is neither a rule in %s nor a document", citation, ruleIndex)
	}
}

func TestUnresolvedCitationsAreFound(t *testing.T) {
	got, err := unresolvedCitations(fstest.MapFS{
		ruleIndex:            {Data: []byte("| P1 | Defined. |\n| C1 | Defined. |\n| [New](new.md) | Q2, Q3 |\n")},
		"docs/design/new.md": {Data: []byte("**Q1. Not indexed.** See P1. **Q2. Indexed.**")},
		"p/p.go": {Data: []byte(`package p // P1, P12, C-1, L0, P99
			const Z1 = "// Z2" /* docs/design/new.md, docs/gone.md */`)},
		"p/p_test.go": {Data: []byte(`package p; const key = "Z3" // Z4`)},
	})
	want := []string{"docs/design/new.md: Q1", ruleIndex + ": Q3", "p/p.go: P12", "p/p.go: C-1", "p/p.go: Z2", "p/p.go: docs/gone.md", "p/p_test.go: Z4"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
