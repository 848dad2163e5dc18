// Package scrape parses pages of metrics in Prometheus' text format.
package scrape

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Page is the samples of a page. Histograms and summaries appear as their series, such as NAME_count.
type Page []*model.Sample

// Parse fails if any line is malformed.
func Parse(text string) (Page, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("failed to parse metrics: %w", err)
	}
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, slices.Collect(maps.Values(families))...)
	return Page(samples), err
}

// Named returns the samples of one name.
func (p Page) Named(name model.LabelValue) Page { return p.With(model.MetricNameLabel, name) }

// With returns the samples that have a label with a value.
func (p Page) With(label model.LabelName, value model.LabelValue) Page {
	return slices.DeleteFunc(slices.Clone(p), func(s *model.Sample) bool { return s.Metric[label] != value })
}

// Sum adds up the samples.
func (p Page) Sum() (sum float64) {
	for _, s := range p {
		sum += float64(s.Value)
	}
	return sum
}

// Value returns the value of a series, which is written as on a page, with all its labels.
func (p Page) Value(series string) (float64, error) {
	wanted, err := Parse(series + " 0\n")
	if err != nil || len(wanted) != 1 {
		return 0, fmt.Errorf("%q is not a series", series)
	}
	for _, s := range p {
		if s.Metric.Equal(wanted[0].Metric) {
			return float64(s.Value), nil
		}
	}
	return 0, fmt.Errorf("there is no metric %s", series)
}
