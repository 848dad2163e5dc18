package recovery

import (
	"strings"
	"testing"
)

// A bump alone would let a client of another replacement resume its watch, and keep that cluster's data.
func TestPlanAdvisesCompactionWithBump(t *testing.T) {
	const want = "--bump-revision 1000000000 --mark-compacted"
	if got := new(Plan).String(); !strings.Contains(got, want) {
		t.Errorf("the plan does not advise %s:\n%s", want, got)
	}
}
