// Package usageview presents a usage report for braid usage and the status page.
package usageview

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage/usagepb"
)

// ParsePrefix reads a prefix as doctor.Printable writes it.
func ParsePrefix(s string) (prefix []byte, _ error) {
	for {
		plain, _, escaped := strings.Cut(s, `\`)
		if prefix = append(prefix, plain...); !escaped {
			return prefix, nil
		}
		r, multibyte, rest, err := strconv.UnquoteChar(s[len(plain):], '"')
		if s = rest; err != nil {
			return nil, errors.New(`invalid escape in the prefix: write a byte as \xNN and a backslash as \\`)
		} else if multibyte {
			prefix = append(prefix, string(r)...)
		} else {
			prefix = append(prefix, byte(r))
		}
	}
}

// ParseOrder reads the name of an order.
func ParseOrder(s string) (usagepb.Order, error) {
	order, known := usagepb.Order_value[strings.ToUpper(s)]
	if !known {
		return 0, fmt.Errorf("cannot sort by %q: use size, keys, history, requests or units", s)
	}
	return usagepb.Order(order), nil
}

// View is a report in JSON. Its texts are free of control characters.
type View struct {
	Total        row      `json:"total"`
	Children     []row    `json:"children"`
	Rest         row      `json:"rest"`
	RestChildren int64    `json:"restChildren"`
	Complete     bool     `json:"complete"` // the sizes leave nothing out
	Warnings     []string `json:"warnings"`
	// Busiest is the child with the most requests, listed or not. It has no sizes, and is absent without requests.
	Busiest *rates `json:"busiest,omitempty"`
}

type rates struct {
	Prefix    string  `json:"prefix"`
	SingleKey bool    `json:"singleKey"`
	Reads     float64 `json:"readsPerSecond"`
	Writes    float64 `json:"writesPerSecond"`
}

type row struct {
	Prefix       string  `json:"prefix"`
	SingleKey    bool    `json:"singleKey"`
	Keys         int64   `json:"keys"`
	LiveBytes    int64   `json:"liveBytes"`
	HistoryBytes int64   `json:"historyBytes"`
	Reads        float64 `json:"readsPerSecond"`
	Writes       float64 `json:"writesPerSecond"`
	Wait         float64 `json:"meanWaitSeconds"`
	// Units is absent while a member runs a release that counts none.
	Units *float64 `json:"unitsPerSecond,omitempty"`
	// Tenant is set if the prefix has a quota or a rate.
	Tenant *limitpb.Tenant `json:"tenant,omitempty"`
}

func newRow(r *usagepb.Row, hasUnits bool) row {
	wait := r.WaitSeconds / max(r.Reads+r.Writes, 1e-9)
	var units *float64
	if hasUnits {
		units = new(r.Units)
	}
	return row{doctor.Printable(string(r.Prefix)), r.SingleKey, r.Keys, r.LiveBytes, r.HistoryBytes, r.Reads, r.Writes, wait, units, nil}
}

// New converts a final report.
func New(r *usagepb.Report) *View {
	v := &View{newRow(r.Total, r.HasUnits), []row{}, newRow(r.Rest, r.HasUnits), r.RestChildren, len(r.Missing) == 0, []string{}, nil}
	if b := r.Busiest; b != nil {
		v.Busiest = &rates{doctor.Printable(string(b.Prefix)), b.SingleKey, b.Reads, b.Writes}
	}
	for _, child := range r.Children {
		v.Children = append(v.Children, newRow(child, r.HasUnits))
	}
	for _, m := range r.Missing {
		v.Warnings = append(v.Warnings, fmt.Sprintf("the sizes leave out %s: %s", doctor.Span(m.Start, m.End), doctor.Printable(m.Error)))
	}
	if len(r.Children) == 0 && r.RestChildren == 0 && strings.Contains(v.Total.Prefix, "*") {
		v.Warnings = append(v.Warnings, "a * is not a wildcard here: give the prefix before it")
	}
	if len(r.Unobserved) > 0 {
		v.Warnings = append(v.Warnings, "the rates leave out members that are down or busy: "+doctor.Printable(strings.Join(r.Unobserved, ", ")))
	}
	return v
}

// CheckOrder warns if a report is not in the requested order.
func (v *View) CheckOrder(requested usagepb.Order, r *usagepb.Report) {
	if requested == usagepb.Order_UNITS && !r.HasUnits {
		v.Warnings = append(v.Warnings, "a member's release counts no units, so the order leaves out its requests")
	}
	if r.Order != requested {
		v.Warnings = append(v.Warnings, "a member's release can only sort by size, so small prefixes may be missing from the list")
	}
}

func quote(printable string) string { return `"` + strings.ReplaceAll(printable, `"`, `\"`) + `"` }

// BusiestLine names the busiest child if the table hides it. It goes to standard error, because scripts read the table.
func (v *View) BusiestLine() string {
	b := v.Busiest
	if b == nil || v.RestChildren == 0 || slices.ContainsFunc(v.Children, func(r row) bool { return r.Prefix == b.Prefix }) {
		return ""
	}
	return fmt.Sprintf("the busiest prefix is not listed: %s has %.0f requests/s; see --sort requests\n", quote(b.Prefix), b.Reads+b.Writes)
}

// paddedNameMax keeps one long name from pushing the last column of all rows off the screen.
const paddedNameMax = 60

// WriteTable puts the units after the names, because scripts read the other columns by their position.
func (v *View) WriteTable(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	width := len("other keys")
	for _, r := range v.Children {
		width = max(width, min(utf8.RuneCountInString(quote(r.Prefix)), paddedNameMax))
	}
	line := func(r row, name string) {
		units := "-"
		if r.Units != nil {
			units = fmt.Sprintf("%.0f", *r.Units)
		}
		fmt.Fprintf(w, "%d\t%s\t%s\t%.0f\t%.0f\t%.1fms\t  %-*s  %7s\n", r.Keys, humanize.IBytes(uint64(r.LiveBytes)), humanize.IBytes(uint64(r.HistoryBytes)),
			r.Reads, r.Writes, 1000*r.Wait, width, name, units)
	}
	fmt.Fprintf(w, "KEYS\tLIVE\tHISTORY\tREADS/S\tWRITES/S\tWAIT\t  %-*s  UNITS/S\n", width, "PREFIX")
	for _, r := range v.Children {
		line(r, quote(r.Prefix))
	}
	if v.RestChildren > 0 {
		line(v.Rest, fmt.Sprintf("%d more", v.RestChildren))
	} else if v.Rest.Reads+v.Rest.Writes > 0 {
		line(v.Rest, "other keys") // such as a health check's, which does not exist
	}
	line(v.Total, "total")
	for _, text := range v.Warnings {
		fmt.Fprintln(w, "warning:", text)
	}
	return w.Flush()
}
