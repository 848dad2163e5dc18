package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"text/tabwriter"
	"time"
)

// writeTable writes aligned Markdown. Each further remark of a step gets a row of its own.
func writeTable(out io.Writer, steps []step, all results) error {
	w := tabwriter.NewWriter(out, 0, 0, 1, ' ', 0)
	row := func(cells ...string) { fmt.Fprintf(w, "| %s |\n", strings.Join(cells, "\t| ")) }
	fmt.Fprintln(w)
	row("Step", "Result", "Commit", "Time", "CPU", "Remarks")
	row("---", "---", "---", "---", "---", "---")
	for _, s := range steps {
		r := all.of(s)
		cells := []string{s.Name, string(r.Outcome), r.Commit, seconds(r.Time), seconds(r.CPU)}
		if len(r.Remarks) == 0 {
			row(append(cells, "")...)
		}
		for _, remark := range r.Remarks {
			row(append(cells, strings.ReplaceAll(remark, "|", `\|`))...)
			clear(cells)
		}
	}
	return w.Flush()
}

// passedRow matches the row of a pass in a table that writeTable printed, also if it is quoted or indented.
var passedRow = regexp.MustCompile(`\| *([a-z][a-z0-9-]*) *\| *passed *\| *([0-9a-f]{8}[^|]*?) *\| *(\S*) *\| *(\S*) *\|`)

// readPasses returns the passes in a file with printed tables, without their remarks.
func readPasses(path string) (results, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	passes := results{}
	for _, row := range passedRow.FindAllStringSubmatch(string(text), -1) {
		elapsed, elapsedErr := time.ParseDuration(cmp.Or(row[3], "0"))
		cpu, cpuErr := time.ParseDuration(cmp.Or(row[4], "0"))
		if err := errors.Join(elapsedErr, cpuErr); err != nil {
			return nil, fmt.Errorf("%s: step %s: %w", path, row[1], err)
		}
		passes[row[1]] = result{Outcome: passed, Commit: row[2], Time: elapsed, CPU: cpu}
	}
	if len(passes) == 0 {
		return nil, fmt.Errorf("%s has no table with a step that passed", path)
	}
	return passes, nil
}

func seconds(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return d.Round(time.Second).String()
}

func writeCommands(out io.Writer, steps []step) {
	for _, s := range steps {
		fmt.Fprintf(out, "%s, at most %s", s.Name, s.Limit)
		if len(s.Needs) > 0 {
			fmt.Fprintf(out, "; needs %s", strings.Join(s.Needs, ", "))
		}
		fmt.Fprintf(out, "\n    %s\n", strings.ReplaceAll(strings.TrimSpace(s.Run), "\n", "\n    "))
	}
}
