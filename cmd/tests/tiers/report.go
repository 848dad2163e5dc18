package main

import (
	"fmt"
	"io"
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
