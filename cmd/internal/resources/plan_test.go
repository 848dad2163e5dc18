package resources

import "testing"

func TestSummariesDoNotGrowWithTheBlockCache(t *testing.T) {
	for budget, want := range map[int64]int64{256 << 20: 4 << 20, 64 << 30: 64 << 20} {
		if got := (Budget{Bytes: budget}).Plan(budget/2, 0).Summaries; got != want {
			t.Errorf("a budget of %d gives the summaries %d bytes, want %d", budget, got, want)
		}
	}
}
