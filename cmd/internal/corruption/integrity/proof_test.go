package integrity

import (
	"testing"

	"braid/cmd/internal/corruption/integrity/integritypb"
)

func TestProves(t *testing.T) {
	at := func(applied, last uint64) *integritypb.DigestResponse {
		return &integritypb.DigestResponse{AppliedIndex: &applied, LastIndex: last}
	}
	for _, tc := range []struct {
		name string
		got  *integritypb.DigestResponse
		want bool
	}{
		{"a recent copy", at(20, 30), true},
		{"state before the local log", at(19, 30), false},
		{"shorter log", at(25, 29), false},
		{"no index", &integritypb.DigestResponse{LastIndex: 30}, false},
	} {
		if got := proves(LogBounds{Start: 20, Last: 30}, tc.got); got != tc.want {
			t.Errorf("%s: %t", tc.name, got)
		}
	}
}
