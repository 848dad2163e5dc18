package region

import (
	"testing"

	"braid/pd/pdpb"
)

// intakeWith has applied through 10, of which 9 is the last entry that is not silent.
func intakeWith(committed uint64, window ...entryInfo) *Intake {
	limits := Limits{}.withDefaults()
	in := NewIntake(&Position{Index: 10, Term: 2, Upto: 9, UptoTerm: 2, Cum: 5, Item: 3, Sealed: 1, Descriptor: pdpb.Descriptor{ID: 2, Incarnation: 1}}, &limits)
	for i := range window {
		window[i].index = 11 + uint64(i)
	}
	in.window = window
	in.Commit(committed)
	return in
}

func TestEarlyPart(t *testing.T) {
	write, seal := entryInfo{term: 2, count: 1}, entryInfo{term: 2, silent: true, sealMax: 2}
	sealing := entryInfo{term: 2, count: 2, sealMax: 3}
	part, ok := intakeWith(12, write, seal, sealing, seal).earlyPart()
	if !ok || part.From != 9 || part.Upto != 13 || part.Cum != 8 || part.Sealed != 2 || part.Check() != nil {
		t.Errorf("got %v, %v; want entries 10 to 13, count 8 and only the committed seal", &part, ok)
	}
	prepare := entryInfo{term: 2, facts: []pdpb.Fact{{Index: 11, Attempt: 7, Participants: []pdpb.RegionID{2, 3}}}}
	if part, ok := intakeWith(10, prepare, write).earlyPart(); !ok || part.Upto != 12 || len(part.Facts) != 1 {
		t.Errorf("got %v, %v; want entries through 12 and the prepare", &part, ok)
	}
	for name, in := range map[string]*Intake{
		"all writes are committed": intakeWith(11, write, seal),
		"a freeze is unordered":    intakeWith(11, entryInfo{term: 2, facts: []pdpb.Fact{{Attempt: 7, Participants: pdpb.FreezeParticipants(2)}}}, write),
		"the peers change":         intakeWith(10, write, entryInfo{term: 2, peers: &pdpb.Descriptor{}}),
	} {
		if part, ok := in.earlyPart(); ok {
			t.Errorf("%s: got %v", name, &part)
		}
	}
}

func TestFate(t *testing.T) {
	var log committedLog
	if got := log.fate(pdpb.EntryID{Index: 1}); got != pdpb.FateUnknown {
		t.Errorf("before the log is read: %v", got)
	}
	// 11 and 12 are of term 2, 13 and 14 of term 4, and 15, which is not committed, of term 6.
	intakeWith(14, entryInfo{term: 2}, entryInfo{term: 2}, entryInfo{term: 4}, entryInfo{term: 4}, entryInfo{term: 6}).describe(&log)
	for _, tc := range []struct {
		index, term uint64
		want        pdpb.Fate
	}{
		{9, 2, pdpb.FateCommitted},
		{8, 1, pdpb.FateUnknown}, // the position no longer tells
		{10, 1, pdpb.FateLost},
		{12, 2, pdpb.FateCommitted},
		{12, 3, pdpb.FateLost},
		{13, 2, pdpb.FateLost},
		{14, 4, pdpb.FateCommitted},
		{15, 3, pdpb.FateLost},
		{15, 4, pdpb.FateUnknown}, // replaced here, but another replica may hold it and be elected
		{15, 6, pdpb.FateUnknown},
		{16, 5, pdpb.FateUnknown},
	} {
		if got := log.fate(pdpb.EntryID{Region: 2, Incarnation: 1, Index: tc.index, Term: tc.term}); got != tc.want {
			t.Errorf("entry %d of term %d is %v, want %v", tc.index, tc.term, got, tc.want)
		}
	}
	if got := log.fate(pdpb.EntryID{Region: 2, Incarnation: 2, Index: 12, Term: 2}); got != pdpb.FateUnknown {
		t.Errorf("an entry of another incarnation is %v", got)
	}
}

func TestEarlyBytesMax(t *testing.T) {
	limits := Limits{EarlyBytesMax: 10, EarlyBatchBytesMax: 45}
	for _, tc := range []struct {
		shortOfCPU   bool
		writes, want int
	}{{false, 1, 10}, {false, 4, 10}, {true, 1, 10}, {true, 4, 40}, {true, 5, 45}} {
		ld := leader{lim: &limits, cfg: &Config{ShortOfCPU: func() bool { return tc.shortOfCPU }}}
		if got := ld.earlyBytesMax(tc.writes); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestLargerQueueAwaitsACutWhileCPUIsShort(t *testing.T) {
	limits := Limits{EarlyBytesMax: 10, EarlyBatchBytesMax: 45}
	for _, tc := range []struct {
		shortOfCPU bool
		writes     int
		want       bool
	}{{false, 1, true}, {false, 2, false}, {true, 5, true}, {true, 6, false}} {
		ld := leader{lim: &limits, cfg: &Config{ShortOfCPU: func() bool { return tc.shortOfCPU }}}
		for range tc.writes {
			ld.queue = append(ld.queue, &Write{size: 4})
		}
		if got := ld.queueIsSmall(); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
