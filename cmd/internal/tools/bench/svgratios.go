package bench

import (
	"fmt"
	"io"
	"unicode/utf8"
)

// Bars is a row of PlotRatios, with one ratio per series. Above 1 is better; 0 means no result.
type Bars struct {
	Name   string
	Ratios []Spread
}

// textWidth is a generous estimate, because the viewer chooses the font.
func textWidth(text string) float64 { return 7 * float64(utf8.RuneCountInString(text)) }

// ratioLabel spells out the direction, because "memory 0.5×" would read as a saving.
// It names a winner only if all rounds agree on it.
func ratioLabel(rounds Spread) string {
	ratio := rounds.Median
	factor := fmt.Sprintf("%.2f×", max(ratio, 1/ratio))
	switch {
	case factor == "1.00×":
		return "equal"
	case rounds.Least <= 1 && rounds.Most >= 1:
		return "undecided"
	case ratio > 1:
		return factor + " better"
	}
	return factor + " worse"
}

// PlotRatios draws ratios as bars from 1 on a logarithmic axis, with their spread as a line.
func PlotRatios(w io.Writer, title string, series []string, rows []Bars, notes []string) error {
	const margin, top, barHeight, gap, axisWidth, numberWidth, limit = 14.0, 62.0, 14.0, 12.0, 400.0, 110.0, 1000.0
	x := scale{least: 0.5, most: 2, log: true}
	for _, row := range rows {
		x.from = max(x.from, textWidth(row.Name))
		for _, r := range row.Ratios {
			if r.Median > 0 {
				x.least, x.most = max(min(x.least, r.Least), 1/limit), min(max(x.most, r.Most), limit)
			}
		}
	}
	x.from += 2 * margin
	x.to = x.from + axisWidth
	pixel := func(v float64) float64 { return x.at(min(v, x.most)) }
	rowHeight := barHeight*float64(len(series)) + gap
	bottom := top + rowHeight*float64(len(rows))
	s := &svg{width: x.to + numberWidth + margin, height: bottom + 54 + keyHeight*float64(len(notes))}
	for i, note := range notes {
		s.width = max(s.width, textWidth(note)+2*margin)
		s.text(margin, bottom+60+keyHeight*float64(i), "start", "", note)
	}
	fill := func(series int) string { return colour(5 * series) }
	s.text(margin, 24, "start", "title", title)
	left := margin
	for i, name := range series {
		s.rect(left, 38, 10, 10, fill(i))
		s.text(left+15, 47, "start", "", name)
		left += textWidth(name) + 30
	}
	for i := 0; i < len(rows); i += 2 {
		s.rect(0, top+rowHeight*float64(i), s.width, rowHeight, "#f5f5f5")
	}
	for _, t := range []float64{0.001, 0.01, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 100, 1000} {
		if t >= x.least && t <= x.most {
			s.line(pixel(t), top, pixel(t), bottom, "grid")
			s.text(pixel(t), bottom+16, "middle", "", trimNumber(max(t, 1/t))+"×")
		}
	}
	one := pixel(1)
	for i, row := range rows {
		y := top + rowHeight*float64(i)
		s.text(margin, y+rowHeight/2+4, "start", "", row.Name)
		for j, r := range row.Ratios {
			middle, label := y+gap/2+barHeight*(float64(j)+0.5), "no ratio"
			if r.Median > 0 {
				end := pixel(r.Median)
				s.rect(min(one, end), middle-barHeight/2+1, max(end-one, one-end, 1), barHeight-2, fill(j))
				s.line(pixel(r.Least), middle, pixel(r.Most), middle, "axis")
				label = ratioLabel(r)
			}
			s.text(x.to+numberWidth, middle+4, "end", "", label)
		}
	}
	s.line(one, top, one, bottom, "axis")
	s.text(one-10, bottom+35, "end", "", "← worse")
	s.text(one+10, bottom+35, "start", "", "better →")
	return s.writeTo(w)
}
