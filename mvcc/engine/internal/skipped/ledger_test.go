package skipped

import (
	"fmt"
	"testing"
)

func span(first, last string, steps int64) Span { return Span{[]byte(first), []byte(last), steps} }

func TestOverlappingSpansAreJoined(t *testing.T) {
	var l Ledger
	for _, s := range []Span{span("b", "c", 1), span("e", "g", 2), span("a", "a", 4), span("c", "f", 8), span("x", "y", roundSteps)} {
		if l.Begin() != nil {
			t.Fatal("a round began without credit")
		}
		l.Add(s)
	}
	got := ""
	for _, s := range l.Begin().Spans {
		got += fmt.Sprintf("%s-%s:%d ", s.First, s.Last, s.Steps)
	}
	if want := "x-y:1048576 b-g:11 a-a:4 "; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheWorstSpansAreKept(t *testing.T) {
	var l Ledger
	const added = 10 * spansMax
	for i := range int64(added) {
		l.Add(span(fmt.Sprint(i), fmt.Sprint(i), i))
	}
	spans := l.Begin().Spans
	if len(spans) != spansMax || spans[spansMax-1].Steps != added-spansMax {
		t.Errorf("%d spans, the last of which is %+v", len(spans), spans[len(spans)-1])
	}
}

func TestCompactionsCostNoMoreThanTheWaste(t *testing.T) {
	var l Ledger
	rounds := 0
	for range 1000 {
		l.Add(span("a", "b", roundSteps))
		if r := l.Begin(); r != nil {
			rounds++
			if r.Spend(100 * roundSteps * bytesPerStep) {
				t.Fatal("a round continues in debt")
			}
			r.End()
		}
	}
	if rounds != 10 {
		t.Errorf("%d rounds, want 10", rounds)
	}
}

func TestReadsDuringARoundStartNoOther(t *testing.T) {
	var l Ledger
	l.Add(span("a", "b", 5*roundSteps))
	r := l.Begin()
	l.Add(span("a", "b", 5*roundSteps))
	r.End()
	if l.Begin() != nil {
		t.Error("another round began")
	}
}
