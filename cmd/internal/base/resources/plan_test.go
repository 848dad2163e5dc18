package resources

import "testing"

func TestSummariesDoNotGrowWithTheBlockCache(t *testing.T) {
	for budget, want := range map[int64]int64{256 << 20: 4 << 20, 64 << 30: 64 << 20} {
		if got := (Budget{Bytes: budget}).Plan(budget/2, 0).Summaries; got != want {
			t.Errorf("a budget of %d gives the summaries %d bytes, want %d", budget, got, want)
		}
	}
}

func TestOnlyTheCachesDependOnTheSource(t *testing.T) {
	const bytes = 16 << 30
	want := Budget{Bytes: bytes, Source: FromFlag}.Plan(0, 0)
	if want.BlockCache != 3584<<20 || want.LogCache != 64<<20 {
		t.Errorf("a budget that was set gives %+v", want)
	}
	want.Source = FromCgroup
	if got := want.Budget.Plan(0, 0); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	want.Source, want.BlockCache, want.LogCache = FromMachine, 128<<20, 32<<20
	if got := want.Budget.Plan(0, 0); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := want.Budget.Plan(2<<30, 0).BlockCache; got != 2<<30 {
		t.Errorf("a block cache of 2 GiB became %d bytes", got)
	}
}
