package raftstore

import (
	"testing"

	"braid/raftstore/raftwire"
)

// TestControlEncoding also checks that all but a poll response have the six fields that release 0.8 requires.
func TestControlEncoding(t *testing.T) {
	for kind := ControlQuiesce; kind <= ControlNeedCandidateState; kind++ {
		want := Control{Kind: kind, From: 1, To: 2, Term: 3, Index: 400, LogTerm: 5}
		if kind == ControlPollResponse {
			want.State, want.Applied = StateFlushed, 600
		}
		batch, err := raftwire.NewBatch(appendControl(raftwire.AppendBatchHeader(nil), 7, want))
		if err != nil {
			t.Fatal(err)
		}
		item, _ := batch.Next()
		if got, err := decodeControl(item.Body); err != nil || got != want {
			t.Errorf("%v was decoded as %v, error %v", want, got, err)
		}
		var v uint64
		if err := raftwire.Fields(item.Body, &v, &v, &v, &v, &v, &v); err != nil && kind != ControlPollResponse {
			t.Errorf("%v: %v", want, err)
		}
		for n := range item.Body {
			if _, err := decodeControl(item.Body[:n]); err == nil {
				t.Errorf("%v was decoded from %d bytes", want, n)
			}
		}
	}
}
