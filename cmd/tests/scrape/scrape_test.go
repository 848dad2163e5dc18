package scrape

import "testing"

const text = `# TYPE puts_total counter
puts_total{node="a",result="} ok"} 2
puts_total{node="b",result="} ok"} 3
puts_total_other 7
# TYPE wait_seconds histogram
wait_seconds_bucket{le="0.5"} 4
wait_seconds_bucket{le="+Inf"} 6
wait_seconds_sum 1.5e1
wait_seconds_count 6
`

func TestPage(t *testing.T) {
	page, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	for series, want := range map[string]float64{
		`puts_total{result="} ok",node="b"}`: 3,
		`wait_seconds_bucket{le="0.5"}`:      4,
		`wait_seconds_sum`:                   15,
		`wait_seconds_count`:                 6,
	} {
		if got, err := page.Value(series); got != want || err != nil {
			t.Errorf("%s is %v with the error %v, want %v", series, got, err, want)
		}
	}
	for _, series := range []string{"puts_total", "absent", "bad{"} {
		if got, err := page.Value(series); err == nil {
			t.Errorf("%s is %v, want an error", series, got)
		}
	}
	if puts := page.Named("puts_total"); puts.Sum() != 5 || puts.With("node", "a").Sum() != 2 {
		t.Errorf("got the samples %v", puts)
	}
	if _, err := Parse("puts_total many\n"); err == nil {
		t.Error("a malformed page was accepted")
	}
}
