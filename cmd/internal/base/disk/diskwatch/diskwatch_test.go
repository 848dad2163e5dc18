package diskwatch

import (
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestThresholds(t *testing.T) {
	var wait time.Duration
	core, logs := observer.New(zap.InfoLevel)
	source := Source{Name: "wal", Wait: func() time.Duration { return wait }}
	m := New(time.Second, zap.New(core), Source{Name: "idle", Wait: func() time.Duration { return 0 }}, source)
	for _, step := range []struct {
		ms      int
		stalled bool
		logged  string
	}{
		{999, false, ""},
		{1000, false, "disk operation is slow"},
		{1999, false, ""},
		{0, false, ""},
		{1500, false, "disk operation is slow"},
		{2000, true, "disk stalled"},
		{31000, true, ""},
		{32000, true, "disk stalled"},
		{3, false, "disk stall ended"},
		{4000, true, "disk stalled"},
	} {
		wait = time.Duration(step.ms) * time.Millisecond
		stalled, logged := m.Err() != nil, ""
		m.Poll()
		for _, e := range logs.TakeAll() {
			logged, _, _ = strings.Cut(e.Message, ";")
		}
		if stalled != step.stalled || logged != step.logged {
			t.Errorf("stalled %v and logged %q, want %+v", stalled, logged, step)
		}
	}
	if err := New(5*time.Second, zap.NewNop(), source).Err(); err != nil {
		t.Errorf("within the election timeout: %v", err)
	}
}
