package bench

import "io"

// Panel is a column chart.
type Panel struct {
	Title   string
	Columns []Column
}

// Column is one value of a Panel. Columns of the same series have the same colour.
type Column struct {
	Name, Detail string // the two lines of its label
	Series       int
	Value        float64
}

// PlotPanels draws column charts, two in a row, with notes below them.
func PlotPanels(w io.Writer, panels []Panel, notes []string) error {
	const columnWidth, axisWidth, gap, widthMin = 80.0, 50.0, 20.0, 470.0
	width := widthMin
	for _, p := range panels {
		width = max(width, axisWidth+columnWidth*float64(len(p.Columns))+gap)
	}
	bottom := chartHeight * float64((len(panels)+1)/2)
	s := &svg{width: 2 * width, height: bottom + keyHeight*float64(len(notes)+1)}
	for i, p := range panels {
		left := width * float64(i%2)
		s.panel(p, left+axisWidth, left+width-gap, chartHeight*float64(i/2))
	}
	for i, note := range notes {
		s.text(axisWidth, bottom+keyHeight*float64(i+1), "start", "", note)
	}
	return s.writeTo(w)
}

func (s *svg) panel(p Panel, left, right, top float64) {
	var most float64
	for _, c := range p.Columns {
		most = max(most, c.Value)
	}
	y := linear(most * 1.08) // leaves room for the tallest column's number
	y.from, y.to = top+chartHeight-marginBottom, top+marginTop+8
	s.text(left, top+26, "start", "title", p.Title)
	for _, t := range y.ticks {
		s.line(left-4, y.at(t.at), left, y.at(t.at), "axis")
		s.text(left-7, y.at(t.at)+4, "end", "", t.label)
	}
	for i, c := range p.Columns {
		step := (right - left) / float64(len(p.Columns))
		x := left + step*(float64(i)+0.5)
		s.rect(x-0.3*step, y.at(c.Value), 0.6*step, y.from-y.at(c.Value), colour(c.Series))
		s.text(x, y.at(c.Value)-5, "middle", "", FormatNumber(c.Value))
		s.text(x, y.from+16, "middle", "", c.Name)
		s.text(x, y.from+31, "middle", "", c.Detail)
	}
	s.line(left, y.from, left, y.to, "axis")
	s.line(left, y.from, right, y.from, "axis")
}
