package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

var formats = map[string]func(io.Writer, []outcome) error{"text": writeText, "markdown": writeMarkdown, "json": writeJSON}

// systemsOf names the systems that have a result in any cell: Braid, etcd, and then the releases.
func systemsOf(outcomes ...outcome) (names []string) {
	for _, o := range outcomes {
		for _, r := range o.results() {
			if !slices.Contains(names, r.System) {
				names = append(names, r.System)
			}
		}
	}
	first := []string{etcd, underTest}
	slices.SortStableFunc(names, func(a, b string) int { return slices.Index(first, b) - slices.Index(first, a) })
	return names
}

func legend(systems []string) string {
	return "Each column is " + strings.Join(systems, " / ") + ". Figures in brackets are for the clients of the node that the fault targets."
}

var columns = []struct {
	title string
	value func(*result) string
}{
	{"Failed requests", func(r *result) string { return r.byClients(func(s service) string { return fmt.Sprint(s.Failed) }) }},
	{"Longest pause, s", func(r *result) string {
		return r.byClients(func(s service) string { return fmt.Sprintf("%.1f", s.Pause.Seconds()) })
	}},
	{"Elections", func(r *result) string { return fmt.Sprint(r.Elections) }},
	{"Leases lost", func(r *result) string { return fmt.Sprint(r.LeasesLost) }},
	{"Leases overdue", func(r *result) string { return fmt.Sprint(r.LeasesOverdue) }},
	{"Wrong health probes", func(r *result) string {
		var wrong []string
		for _, path := range healthPaths {
			if n := r.WrongProbes[path]; n > 0 {
				wrong = append(wrong, fmt.Sprint(path[1:], " ", n))
			}
		}
		if wrong == nil {
			return "0"
		}
		return strings.Join(wrong, ", ")
	}},
}

func (r *result) byClients(value func(service) string) string {
	if r.Target.Nodes == 0 {
		return value(r.Clients)
	}
	return fmt.Sprintf("%s (%s)", value(r.Clients), value(r.Target))
}

func header() []string {
	row := []string{"Cell"}
	for _, c := range columns {
		row = append(row, c.title)
	}
	return append(row, "Verdict")
}

func (o outcome) row(systems []string) []string {
	row, results := []string{o.Cell}, o.results()
	for _, c := range columns {
		values := slices.Repeat([]string{"-"}, len(systems))
		for _, r := range results {
			if r.Error == "" {
				values[slices.Index(systems, r.System)] = c.value(r)
			}
		}
		row = append(row, strings.Join(values, " / "))
	}
	if len(o.Reasons) > 0 {
		return append(row, fmt.Sprintf("%s: %s", o.Verdict, strings.Join(o.Reasons, ", ")))
	}
	return append(row, string(o.Verdict))
}

// String is the row on one line, followed by the errors.
func (o outcome) String() string {
	systems := systemsOf(o)
	s := strings.Join(systems, " / ") + ": " + strings.Join(o.row(systems), " | ")
	for _, r := range o.results() {
		if r.Error != "" {
			s += "\n  " + r.System + ": " + r.Error
		}
	}
	return s
}

func writeText(w io.Writer, outcomes []outcome) error {
	systems := systemsOf(outcomes...)
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "%s\n\n%s\n", legend(systems), strings.Join(header(), "\t"))
	for _, o := range outcomes {
		fmt.Fprintln(table, strings.Join(o.row(systems), "\t"))
	}
	return table.Flush()
}

func writeMarkdown(w io.Writer, outcomes []outcome) error {
	line := func(row []string) string { return "| " + strings.Join(row, " | ") + " |\n" }
	systems := systemsOf(outcomes...)
	text := legend(systems) + "\n\n" + line(header()) + strings.Repeat("|---", len(header())) + "|\n"
	for _, o := range outcomes {
		text += line(o.row(systems))
	}
	_, err := io.WriteString(w, text)
	return err
}

func writeJSON(w io.Writer, outcomes []outcome) error {
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(outcomes)
}
