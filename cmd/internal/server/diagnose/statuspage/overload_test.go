package statuspage

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

type flooded struct{ regionCount }

func (f flooded) Examine(ctx context.Context, req *doctorpb.ExamineRequest) (*doctorpb.Survey, error) {
	s, err := f.regionCount.Examine(ctx, req)
	s.Members[0].Report.Overload = &doctorpb.Overload{Waiting: 5, Prefix: []byte("/<b>\x1b/"), WaitSeconds: 1}
	return s, err
}

func TestViewShowsOverload(t *testing.T) {
	var v view
	if err := json.Unmarshal(request(New(1, flooded{1}, nil, nil), "GET", "view").Body.Bytes(), &v); err != nil {
		t.Fatal(err)
	}
	if len(v.Findings) != 1 || v.Findings[0].Code != "overloaded" || !strings.HasSuffix(v.Findings[0].Summary, `"/<b>\x1b/"`) {
		t.Errorf("got %+v", v.Findings)
	}
}
