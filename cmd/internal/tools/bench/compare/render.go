package compare

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// plotRowsMax is the number of rows above which only headlines are plotted.
const plotRowsMax = 10

var titles = map[string]string{Multi: "multi-group", Single: "single-group", Before: "before", Etcd: "etcd", Tuned: "etcd-tuned"}

func titleOf(system string) string { return cmp.Or(titles[system], system) }

// withVariants is measured, followed by the systems that the user has named.
func (t *Table) withVariants(systems ...string) []string {
	var variants []string
	for _, r := range t.Rows {
		for system := range r.Values {
			if titles[system] == "" && !slices.Contains(variants, system) {
				variants = append(variants, system)
			}
		}
	}
	slices.Sort(variants)
	return append(t.measured(systems...), variants...)
}

// measured filters systems down to those that have results.
func (t *Table) measured(systems ...string) []string {
	return slices.DeleteFunc(systems, func(system string) bool {
		return !slices.ContainsFunc(t.Rows, func(r *Row) bool { return len(r.Values[system]) > 0 })
	})
}

// section is a heading and the rows under it.
type section struct {
	title string
	rows  []*Row
}

func (t *Table) sections() (sections []section) {
	rows := slices.Clone(t.Rows)
	slices.SortStableFunc(rows, func(a, b *Row) int {
		return cmp.Or(b.Nodes-a.Nodes, slices.Index(sectionOrder, a.Section)-slices.Index(sectionOrder, b.Section))
	})
	for _, r := range rows {
		title := strings.TrimSuffix(nodesText(r.Nodes)+": "+r.Section, ": ")
		if len(sections) == 0 || sections[len(sections)-1].title != title {
			sections = append(sections, section{title: title})
		}
		last := &sections[len(sections)-1]
		last.rows = append(last.rows, r)
	}
	return sections
}

// grid returns the column headings and the cells of rows. loss formats a ratio at which multi is worse in every round.
func (t *Table) grid(rows []*Row, loss string) [][]string {
	grid := make([][]string, 1+len(rows))
	column := func(heading string, cell func(*Row) string) {
		grid[0] = append(grid[0], heading)
		for i, r := range rows {
			grid[i+1] = append(grid[i+1], cell(r))
		}
	}
	column("", func(r *Row) string { return r.Name })
	column("unit", func(r *Row) string { return r.Unit })
	for _, system := range t.withVariants(Multi, Single, Before, Etcd, Tuned) {
		column(titleOf(system), func(r *Row) string { return r.cell(system) })
	}
	for _, system := range t.withVariants(Etcd, Tuned, Single, Before) {
		column("multi/"+system, func(r *Row) string { return r.ratio(system, loss) })
	}
	return grid
}

// number prints counts without decimals.
func (r *Row) number(v float64) string {
	if r.Unit == unitCount {
		return fmt.Sprintf("%.0f", v)
	}
	return bench.FormatNumber(v)
}

func (r *Row) cell(system string) string {
	values := r.Values[system]
	if len(values) == 0 {
		return "-"
	}
	s := bench.SpreadOf(values)
	cell := r.number(s.Median)
	// The summary has ten columns, so a range appears only once: with the ratio, if that has one.
	ratio := r.Against(Etcd)
	if len(values) > 1 && (r.Section == "" || ratio.Least == ratio.Most) {
		cell += fmt.Sprintf(" (%s–%s)", r.number(s.Least), r.number(s.Most))
	}
	if slices.Contains(r.GeneratorLimited, system) {
		cell += " †"
	}
	if slices.Contains(r.ReadFromDevice, system) {
		cell += " ‡"
	}
	rounds := 0
	for _, v := range r.Values {
		rounds = max(rounds, len(v))
	}
	if len(values) < rounds {
		cell += fmt.Sprintf(", %d of %d rounds", len(values), rounds)
	}
	if n := r.Failed[system]; n > 0 {
		cell += fmt.Sprintf(", %d failed", n)
	}
	return cell
}

func (r *Row) ratio(system, loss string) string {
	s := r.Against(system)
	if s.Median == 0 {
		return "-"
	}
	text := fmt.Sprintf("%.2f", s.Median)
	if r.advantage(system).Most < 1 && text != "1.00" {
		text = fmt.Sprintf(loss, text)
	}
	if s.Least != s.Most {
		text += fmt.Sprintf(" (%.2f–%.2f)", s.Least, s.Most)
	}
	return text
}

// notes explain the table. lossMark names the mark of a lost row.
func (t *Table) notes(lossMark string) []string {
	notes := []string{
		fmt.Sprintf("%s, %s.", t.Date, t.Machine),
		"Cells are medians of the rounds, with the total of failed requests, if any. Brackets give the range.",
	}
	if len(t.withVariants(Single, Before, Etcd, Tuned)) > 0 {
		notes = append(notes, "Ratios are medians of each round's ratio. "+lossMark+" marks those where multi-group mode is worse in every round. A range that includes 1 is undecided.")
	}
	if slices.ContainsFunc(t.Rows, func(r *Row) bool { return len(r.GeneratorLimited) > 0 }) {
		notes = append(notes, "† The load generator was a limit in some round: it used more CPU than the servers, fell behind its schedule or reached the bound of the search.")
	}
	if slices.ContainsFunc(t.Rows, func(r *Row) bool { return len(r.ReadFromDevice) > 0 }) {
		notes = append(notes, fmt.Sprintf("‡ The servers read at least %d MiB/s from the device in some round, instead of from the page cache.", significantReads/mib))
	}
	if i := slices.IndexFunc(t.Trials, func(k *Trial) bool { return k.NotLocked != "" }); i >= 0 {
		notes = append(notes, "Some Kubernetes trials may have waited for the device: "+t.Trials[i].NotLocked+".")
	}
	if t.Skipped != "" {
		notes = append(notes, t.Skipped)
	}
	for _, system := range t.withVariants(Multi, Single, Before, Etcd, Tuned) {
		if build := t.Builds[system]; build != "" {
			notes = append(notes, titleOf(system)+": "+strings.Replace(build, " Version:", "", 1)+".")
		}
	}
	return notes
}

// Render implements render.Report.
func (t *Table) Render(p *render.Page) {
	loss := "%s!"
	if p.IsMarkdown() {
		loss = "**%s**"
		if t.Data != "" {
			p.Line("\n%s", t.Data)
		}
		p.Line("\n- %s", strings.Join(t.notes("Bold"), "\n- "))
	} else {
		p.Line("%s", strings.TrimSpace(strings.Join(append(t.notes("!"), t.Data), "\n")))
	}
	for _, s := range t.sections() {
		p.Blank()
		p.Title(s.title)
		p.Table(t.grid(s.rows, loss))
	}
	if len(t.Failures) > 0 {
		p.Line("\nMeasurements that failed:\n")
	}
	for _, f := range t.Failures {
		p.Line("    %s", f)
	}
	if p.IsMarkdown() {
		p.Line("\nMeasured by:\n\n    %s", strings.Join(t.Runs, "\n    "))
	}
}

// Page writes a Markdown document that will be stored at path. It shows the picture, if one is named.
func (t *Table) Page(w io.Writer, path, picture string) error {
	text := "# Comparison results\n\nGenerated by `braid bench compare`.\n"
	if picture != "" {
		dir, errDir := filepath.Abs(filepath.Dir(path))
		abs, errAbs := filepath.Abs(picture)
		link, errRel := filepath.Rel(dir, abs)
		if err := errors.Join(errDir, errAbs, errRel); err != nil {
			return err
		}
		text += fmt.Sprintf("\n![The main ratios; right is better](%s)\n", &url.URL{Path: link})
	}
	_, err := io.WriteString(w, text)
	return errors.Join(err, render.Markdown(w, t))
}

func nodesText(n int) string { return english.Plural(n, "node", "") }

// Plot draws the advantage over etcd, or over the other systems when etcd was not measured.
func (t *Table) Plot(w io.Writer) error {
	others := t.measured(Etcd, Tuned)
	if len(others) == 0 {
		others = t.withVariants(Single, Before)
	}
	var series []string
	for _, system := range others {
		name := titleOf(system)
		if system == Tuned {
			name = "etcd with Braid's GC and timer settings"
		}
		series = append(series, "against "+name)
	}
	onlyHeadlines := len(t.Rows) > plotRowsMax && slices.ContainsFunc(t.Rows, func(r *Row) bool { return r.Headline })
	sizes := slices.ContainsFunc(t.Rows, func(r *Row) bool { return r.Nodes != t.Rows[0].Nodes })
	title := "Braid in multi-group mode"
	if !sizes && len(t.Rows) > 0 {
		title += ", " + nodesText(t.Rows[0].Nodes)
	}
	var rows []bench.Bars
	limited := false
	for _, s := range t.sections() {
		for _, r := range s.rows {
			if r.Absolute || onlyHeadlines && !r.Headline {
				continue
			}
			row := bench.Bars{Name: r.Name}
			if r.Section == sectionCloud {
				row.Name += ", in a cloud"
			}
			if sizes {
				row.Name += ", " + nodesText(r.Nodes)
			}
			if slices.ContainsFunc(r.GeneratorLimited, func(s string) bool { return s == Multi || slices.Contains(others, s) }) {
				row.Name, limited = row.Name+" †", true
			}
			for _, system := range others {
				row.Ratios = append(row.Ratios, r.advantage(system))
			}
			rows = append(rows, row)
		}
	}
	data, _, _ := strings.Cut(t.Data, "\n")
	legend := "Bars are medians and lines span the rounds."
	if limited {
		legend += " † The load generator was a limit."
	}
	notes := []string{legend, t.Machine + ".", data}
	if len(t.Failures) > 0 {
		notes = append(notes, "Some measurements failed; see the table.")
	}
	return bench.PlotRatios(w, title, series, rows, notes)
}
