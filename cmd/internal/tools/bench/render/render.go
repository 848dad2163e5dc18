// Package render writes the results of a benchmark for a terminal, or as Markdown.
package render

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Report is anything that can describe itself on a page.
type Report interface {
	Render(*Page)
}

// Text writes a report with aligned columns.
func Text(w io.Writer, r Report) error {
	var p Page
	r.Render(&p)
	aligned := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, err := io.WriteString(aligned, p.text.String())
	return errors.Join(err, aligned.Flush())
}

// Markdown writes a report for a document.
func Markdown(w io.Writer, r Report) error {
	p := Page{markdown: true}
	r.Render(&p)
	_, err := io.WriteString(w, p.text.String())
	return err
}

// Page collects lines and tables. A table is a Header and the Rows that follow it.
type Page struct {
	markdown bool
	text     strings.Builder
}

// IsMarkdown reports whether the lines may have Markdown's markup.
func (p *Page) IsMarkdown() bool { return p.markdown }

// Line adds a line of text.
func (p *Page) Line(format string, args ...any) {
	fmt.Fprintf(&p.text, format, args...)
	p.Blank()
}

// Blank adds an empty line.
func (p *Page) Blank() { p.text.WriteByte('\n') }

// Title adds the title of a table.
func (p *Page) Title(title string) {
	if p.markdown {
		p.Line("### %s\n", title)
	} else {
		p.Line("%s", title)
	}
}

// Header begins a table.
func (p *Page) Header(cells ...string) {
	p.Row(cells...)
	if p.markdown {
		p.Line("|%s", strings.Repeat("---|", len(cells)))
	}
}

// Row continues a table.
func (p *Page) Row(cells ...string) {
	if p.markdown {
		p.Line("| %s |", strings.Join(cells, " | "))
	} else {
		p.Line("%s", strings.Join(cells, "\t"))
	}
}

// Table adds a whole table, whose first row is the header.
func (p *Page) Table(rows [][]string) {
	p.Header(rows[0]...)
	for _, row := range rows[1:] {
		p.Row(row...)
	}
}
