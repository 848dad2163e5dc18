package standby

import (
	"net/http/httptest"
	"testing"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/cmd/internal/server/usage/usagepb"
)

// A standby that is still loading would report its part of the keys as complete.
func TestUsageAndLimitsNeedTheData(t *testing.T) {
	for _, method := range []string{usagepb.Usage_Measure_FullMethodName, limitpb.Limits_List_FullMethodName, limitpb.Limits_Measure_FullMethodName} {
		if got := needOf(method, nil); got != needsData {
			t.Errorf("%s needs %d", method, got)
		}
	}
	for path, want := range map[string]need{"/status/usage?prefix=a": needsData, "/status/view": needsNoRefusal} {
		if got := needOf("/status/", httptest.NewRequest("GET", path, nil)); got != want {
			t.Errorf("%s needs %d, want %d", path, got, want)
		}
	}
}
