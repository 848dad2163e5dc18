package main

import (
	"strings"
	"testing"

	"braid/cmd/internal/recovery/online/onlineclient"
	"braid/cmd/internal/recovery/online/onlinepb"
)

// The response to the commit that lost writes was lost itself, so the compaction revision is unknown.
func TestRecoveryReportOfUnacknowledgedCommit(t *testing.T) {
	run := &onlineclient.Recovery{Regions: []*onlinepb.Region{{Id: 5, Source: onlinepb.Source_SOURCE_BEHIND}, {Id: 6, Source: onlinepb.Source_SOURCE_COMPLETE}}}
	r := newRecoveryReport(run, nil, false, true)
	var out strings.Builder
	r.printOutcome(&out)
	if text := out.String(); !r.Loss || !strings.Contains(text, "Recovered 2 region(s)") || !strings.Contains(text, "is compacted.") || !strings.Contains(text, "can no longer be renewed") {
		t.Errorf("%+v\n%s", r, text)
	}
}

func TestRecoveryPlanSaysWhatIsUnknown(t *testing.T) {
	var out strings.Builder
	plan := &onlinepb.StepResponse{Regions: []*onlinepb.Region{{Id: 5, Source: 99}}, Unheard: []uint64{6}}
	if err := printRecoveryPlan(&out, plan, storeNames{6: "m6"}); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); strings.Contains(text, "nothing") || !strings.Contains(text, "Member m6 did not respond") {
		t.Error(text)
	}
}
