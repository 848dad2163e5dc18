package gateway

import "testing"

func TestWatchWithEmptyRangeEndIsOfOneKey(t *testing.T) {
	span := watchSpan([]byte("a"), []byte{})
	if !span.Contains([]byte("a")) || span.Contains([]byte("a\x00")) {
		t.Errorf("the watch covers %v", span)
	}
}
