package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

const parallelLog = `=== RUN   TestA
=== PAUSE TestA
=== RUN   TestB
=== RUN   TestB/long
    b_test.go:7: needs -long
=== CONT  TestA
    a_test.go:3: chatter of A
=== NAME  TestB
    b_test.go:9: chatter of B
--- PASS: TestB (0.10s)
    --- SKIP: TestB/long (0.00s)
=== NAME  TestA
    a_test.go:5: mounting needs root
--- SKIP: TestA (0.00s)
PASS
ok  	braid/cmd/tests/one	0.1s
`

func TestSkipsAreNeverSilent(t *testing.T) {
	skips := []string{"1 skipped: mounting needs root", "1 skipped: needs -long"}
	idle := "no test of two passed, or -v is missing"
	for name, c := range map[string]struct {
		log, allowed string
		want         outcome
		remarks      []string
	}{
		"allowed":     {parallelLog, "-long|root", passed, skips},
		"not allowed": {parallelLog, "-long", incomplete, append([]string{"TestA must not be skipped"}, skips...)},
		"no tests":    {parallelLog + "ok  \tbraid/cmd/tests/two\t0.1s [no tests to run]\n", ".", incomplete, append([]string{idle}, skips...)},
		"all skipped": {"=== RUN   TestA\n--- SKIP: TestA (0.00s)\nok  \tbraid/cmd/tests/two\t0.1s\n", ".*", incomplete, []string{idle, "1 skipped: no reason given"}},
		"no suite":    {"ok  \tbraid/mvcc\t0.1s\n", ".", passed, nil},
	} {
		got, remarks := judge(step{Skips: regexp.MustCompile(c.allowed)}, 0, "", parseLog(c.log))
		if got != c.want || !slices.Equal(remarks, c.remarks) {
			t.Errorf("%s: got %s, %q", name, got, remarks)
		}
	}
	if got, _ := judge(step{}, 0, "", parseLog(parallelLog)); got != incomplete {
		t.Errorf("a step that allows no skip: got %s", got)
	}
}

func TestFailureShowsOnlyTheFailedTests(t *testing.T) {
	log := parseLog(parallelLog + "=== RUN   TestB\n    b_test.go:1: wrong\n--- FAIL: TestB (0.00s)\n=== RUN   TestC\npanic: timed out\nFAIL\tbraid/cmd/tests/two\t9s\n")
	want := "PASS\nok  \tbraid/cmd/tests/one\t0.1s\n    b_test.go:1: wrong\n--- FAIL: TestB (0.00s)\npanic: timed out\nFAIL\tbraid/cmd/tests/two\t9s\n"
	if got := log.excerpt(); got != want {
		t.Errorf("got %q", got)
	}
	if got, remarks := judge(step{}, 1, "", log); got != failed || remarks[0] != "TestB failed" {
		t.Errorf("got %s, %q", got, remarks)
	}
	long := parseLog("first\n" + strings.Repeat("x\n", 10*excerptLines) + "last\n").excerpt()
	if !strings.HasPrefix(long, "first\n") || !strings.HasSuffix(long, "last\n") || strings.Count(long, "\n") != 2*excerptLines+1 {
		t.Errorf("a long excerpt has %d lines", strings.Count(long, "\n"))
	}
}

func TestBrief(t *testing.T) {
	if got := brief("  a\t\x1b[2Jb  " + strings.Repeat("é", 999)); !strings.HasPrefix(got, "a [2Jb é") || len([]rune(got)) != briefRunes+1 {
		t.Errorf("got %q", got)
	}
}
