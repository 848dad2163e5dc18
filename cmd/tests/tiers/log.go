package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"braid/cmd/tests/target"
)

// These match the output of go test -v.
var (
	testBegins  = regexp.MustCompile(`^=== (?:RUN|CONT|NAME|PAUSE) +(\S*)$`)
	testEnds    = regexp.MustCompile(`^ *--- (PASS|FAIL|SKIP): (\S+) \(`)
	testLogs    = regexp.MustCompile(`^ +\S+\.go:\d+: (.*)`)
	packageEnds = regexp.MustCompile(`^(ok|FAIL) *\t(\S+)`)
)

// suitePrefix begins the import path of every suite.
const suitePrefix = "braid/cmd/tests/"

type test struct {
	name, verdict, lastMessage string
}

type logLine struct {
	text string
	test *test // that wrote it, or nil
}

// stepLog is a step's output, with the tests that it shows.
type stepLog struct {
	lines []logLine
	ended []*test
	// idle are the suites that succeeded although none of their tests passed.
	idle []string
}

func parseLog(text string) *stepLog {
	log := &stepLog{}
	tests, passes := map[string]*test{}, 0 // of the current package
	var current *test
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if m := testBegins.FindStringSubmatch(line); m != nil {
			if tests[m[1]] == nil {
				tests[m[1]] = &test{name: m[1]}
			}
			current = tests[m[1]]
			continue
		}
		owner := current
		if m := testEnds.FindStringSubmatch(line); m != nil && tests[m[2]] != nil {
			owner, current = tests[m[2]], nil
			owner.verdict = m[1]
			log.ended = append(log.ended, owner)
			if owner.verdict == "PASS" {
				passes++
			}
		} else if m := packageEnds.FindStringSubmatch(line); m != nil {
			if m[1] == "ok" && passes == 0 && strings.HasPrefix(m[2], suitePrefix) {
				log.idle = append(log.idle, strings.TrimPrefix(m[2], suitePrefix))
			}
			tests, passes, owner, current = map[string]*test{}, 0, nil, nil
		} else if m := testLogs.FindStringSubmatch(line); m != nil && owner != nil {
			owner.lastMessage = m[1]
		}
		log.lines = append(log.lines, logLine{line, owner})
	}
	return log
}

// gaps describes the tests that should have run and did not. allowed may be nil.
func (l *stepLog) gaps(allowed *regexp.Regexp) (gaps []string) {
	for _, suite := range l.idle {
		gaps = append(gaps, "no test of "+suite+" passed, or -v is missing")
	}
	for _, t := range l.ended {
		if t.verdict == "SKIP" && (allowed == nil || !allowed.MatchString(t.lastMessage)) {
			gaps = append(gaps, t.name+" must not be skipped")
		}
	}
	return gaps
}

// failures names the tests that failed, without their subtests.
func (l *stepLog) failures() (failures []string) {
	for _, line := range l.lines {
		if m := testEnds.FindStringSubmatch(line.text); m != nil && m[1] == "FAIL" && line.text[0] != ' ' {
			failures = append(failures, m[2]+" failed")
		}
	}
	return failures
}

// remarks returns the missed targets, the lines that a pattern matches, and the skips by reason. pattern may be nil.
func (l *stepLog) remarks(pattern *regexp.Regexp) (remarks []string) {
	for _, line := range l.lines {
		if _, miss, ok := strings.Cut(line.text, target.Marker); ok {
			remarks = append(remarks, target.Marker+miss)
		} else if pattern != nil && pattern.MatchString(line.text) {
			remarks = append(remarks, pattern.FindString(line.text))
		}
	}
	skips := map[string]int{}
	for _, t := range l.ended {
		if t.verdict == "SKIP" {
			skips[cmp.Or(t.lastMessage, "no reason given")]++
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(skips)) {
		remarks = append(remarks, fmt.Sprintf("%d skipped: %s", skips[reason], reason))
	}
	return remarks
}

// lastLine returns the last line that is not blank.
func (l *stepLog) lastLine() string {
	for _, line := range slices.Backward(l.lines) {
		if strings.TrimSpace(line.text) != "" {
			return line.text
		}
	}
	return ""
}

// excerptLines is how much an excerpt keeps of each end. A panic is at the start, and a program's error at the end.
const excerptLines = 300

// excerpt returns the output without that of tests that passed or were skipped.
func (l *stepLog) excerpt() string {
	var kept []string
	for _, line := range l.lines {
		if line.test == nil || line.test.verdict != "PASS" && line.test.verdict != "SKIP" {
			kept = append(kept, line.text+"\n")
		}
	}
	if omitted := len(kept) - 2*excerptLines; omitted > 0 {
		kept = slices.Replace(kept, excerptLines, excerptLines+omitted, fmt.Sprintf("[%d more lines are in the log]\n", omitted))
	}
	return strings.Join(kept, "")
}

// briefRunes keeps a remark or a line of progress to about the width of a wide terminal.
const briefRunes = 160

// brief makes a line of a log fit for a table.
func brief(line string) string {
	words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	runes := []rune(strings.Join(words, " "))
	if len(runes) > briefRunes {
		return string(runes[:briefRunes]) + "…"
	}
	return string(runes)
}
