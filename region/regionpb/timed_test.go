package regionpb

import (
	"errors"
	"testing"
	"time"
)

func TestStageTimes(t *testing.T) {
	want := [4]time.Duration{1, time.Hour, 0, time.Millisecond}
	data := AppendStageTimes(nil, want)
	if got, rest, err := DecodeStageTimes(append(data, 'x')); got != want || string(rest) != "x" || err != nil {
		t.Errorf("decoded %v, %q, %v", got, rest, err)
	}
	for n := range data {
		if _, _, err := DecodeStageTimes(data[:n]); !errors.Is(err, ErrCorrupt) {
			t.Errorf("truncated to %d bytes: %v", n, err)
		}
	}
}
