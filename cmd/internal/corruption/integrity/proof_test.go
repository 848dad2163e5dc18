package integrity

import (
	"testing"

	"braid/cmd/internal/corruption/integrity/integritypb"
)

func TestProves(t *testing.T) {
	type responses = []*integritypb.DigestResponse
	at := func(applied, last uint64) *integritypb.DigestResponse {
		return &integritypb.DigestResponse{AppliedIndex: &applied, LastIndex: last}
	}
	undated := &integritypb.DigestResponse{}
	for _, tc := range []struct {
		name   string
		voters int
		got    responses
		want   bool
	}{
		{"nobody", 3, nil, false},
		{"one recent copy", 3, responses{at(20, 30)}, true},
		{"state before the local log", 3, responses{at(19, 30), at(19, 30)}, false},
		{"shorter log", 3, responses{at(25, 29)}, false},
		{"one undated of three", 3, responses{undated, at(19, 30)}, false},
		{"undated majority", 3, responses{undated, undated}, true},
		{"the other of two", 2, responses{undated}, true},
	} {
		if got := proves(tc.voters, LogBounds{Start: 20, Last: 30}, tc.got); got != tc.want {
			t.Errorf("%s: %t", tc.name, got)
		}
	}
}
