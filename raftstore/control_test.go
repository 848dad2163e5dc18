package raftstore

import (
	"bytes"
	"testing"

	"braid/internal/cursor"
	"braid/raftstore/raftwire"
)

func batchOfControls(controls ...Control) []byte {
	var batch raftwire.Builder
	for _, c := range controls {
		addControl(&batch, 7, c)
	}
	return bytes.Join(batch.Take(), nil)
}

// TestControlEncoding also checks that all but a poll response have the six fields that release 0.8 requires.
func TestControlEncoding(t *testing.T) {
	for kind := ControlQuiesce; kind <= ControlNeedCandidateState; kind++ {
		want := Control{Kind: kind, From: 1, To: 2, Term: 3, Index: 400, LogTerm: 5}
		if kind == ControlPollResponse {
			want.State, want.Applied = StateFlushed, 600
		}
		batch, err := raftwire.NewBatch(cursor.NewPieces(batchOfControls(want)))
		if err != nil {
			t.Fatal(err)
		}
		item, _ := batch.Next()
		body := item.Body.View()
		if got, err := decodeControl(body); err != nil || got != want {
			t.Errorf("%v was decoded as %v, error %v", want, got, err)
		}
		var v uint64
		if err := raftwire.Fields(body, &v, &v, &v, &v, &v, &v); err != nil && kind != ControlPollResponse {
			t.Errorf("%v: %v", want, err)
		}
		for n := range body {
			if _, err := decodeControl(body[:n]); err == nil {
				t.Errorf("%v was decoded from %d bytes", want, n)
			}
		}
	}
}
