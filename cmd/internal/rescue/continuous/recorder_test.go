package continuous

import (
	"testing"
	"time"

	"braid/cmd/internal/rescue/changes"
)

func TestSourceIsReplacedOnlyAfterAWait(t *testing.T) {
	oneEndpoint := changes.State{Problem: changes.ErrOtherCluster}
	allEndpoints := changes.State{Problem: changes.ErrOtherCluster, Replaced: true}
	for name, c := range map[string]struct {
		states   []changes.State
		replaced bool // by the last
	}{
		"all endpoints":         {[]changes.State{allEndpoints, allEndpoints}, true},
		"one endpoint":          {[]changes.State{oneEndpoint, oneEndpoint}, false},
		"the wait starts again": {[]changes.State{allEndpoints, oneEndpoint, allEndpoints}, false},
	} {
		var r recorder
		now := time.Now()
		for i, state := range c.states {
			now = now.Add(2 * otherClusterAfter)
			if got := r.sourceIsReplaced(state, now); got != (c.replaced && i == len(c.states)-1) {
				t.Errorf("%s: replaced is %t after state %d", name, got, i)
			}
		}
	}
}
