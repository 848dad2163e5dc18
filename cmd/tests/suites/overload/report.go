package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

var formats = map[string]func(io.Writer, []outcome) error{"text": writeText, "markdown": writeMarkdown, "json": writeJSON[outcome]}

func (r row) verdict() string {
	switch {
	case r.Target == "":
		return ""
	case r.Missed:
		return "MISSED"
	}
	return "met"
}

// writeText puts details below each table, where they do not widen its columns.
func writeText(out io.Writer, outcomes []outcome) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, o := range outcomes {
		control := cmp.Or(o.Release, etcd)
		fmt.Fprintf(w, "%s: %s\n\tbraid\t%s\ttarget\t\n", o.Input, o.About, control)
		var notes strings.Builder
		for _, r := range o.Rows {
			cell := func(system, text string) string {
				first, rest, _ := strings.Cut(text, "\n")
				if r.Measure == string(measured) && text != "" {
					first, rest = "failed", text
				}
				for line := range strings.Lines(rest) {
					fmt.Fprintf(&notes, "  %s, %s: %s\n", system, r.Measure, strings.TrimSpace(line))
				}
				return first
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Measure, cell(braid, r.Braid), cell(control, cmp.Or(r.Release, r.Etcd)), r.Target, r.verdict())
		}
		fmt.Fprintln(w, notes.String())
	}
	return w.Flush()
}

func writeMarkdown(out io.Writer, outcomes []outcome) error {
	cell := strings.NewReplacer("\n", "; ", "|", `\|`, "<", "&lt;").Replace
	var b strings.Builder
	b.WriteString("| Input | Measure | Braid | etcd | Target | |\n|---|---|---|---|---|---|\n")
	for _, o := range outcomes {
		for _, r := range o.Rows {
			control := r.Etcd
			if r.Release != "" {
				control = o.Release + ": " + r.Release
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s |\n", o.Input, r.Measure, cell(r.Braid), cell(control), cell(r.Target), r.verdict())
		}
	}
	_, err := io.WriteString(out, b.String())
	return err
}

func writeJSON[T outcome | impact](out io.Writer, results []T) error {
	enc := json.NewEncoder(out)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(results)
}

// summarize describes the missed speed targets. The error names the other missed targets, and the inputs that could
// not be measured.
func summarize(outcomes []outcome) (misses []string, err error) {
	var failures []string
	for _, o := range outcomes {
		for _, r := range o.Rows {
			switch {
			case r.Missed && r.Speed:
				misses = append(misses, fmt.Sprintf("%s, %s: %s, want %s", o.Input, r.Measure, r.Braid, r.Target))
			case r.Missed:
				failures = append(failures, fmt.Sprintf("%s (%s)", o.Input, r.Measure))
			}
		}
	}
	if len(failures) > 0 {
		err = fmt.Errorf("failed: %s", strings.Join(failures, ", "))
	}
	return misses, err
}
