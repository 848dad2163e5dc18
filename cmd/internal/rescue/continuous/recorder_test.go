package continuous

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/rescue/changes"
)

func TestSourceThatDeniesIsNotReplaced(t *testing.T) {
	other := changes.ErrOtherCluster
	for name, c := range map[string]struct {
		problem  error
		replaced bool
	}{
		"only another cluster responds":        {other, true},
		"the source denies at another address": {errors.Join(other, rpctypes.ErrGRPCAuthFailed), false},
	} {
		var r recorder
		began := time.Now()
		if r.sourceIsReplaced(c.problem, began) {
			t.Errorf("%s: replaced at once", name)
		}
		if got := r.sourceIsReplaced(c.problem, began.Add(2*otherClusterAfter)); got != c.replaced {
			t.Errorf("%s: replaced is %t", name, got)
		}
	}
}

func TestDenialRestartsTheWaitForAReplacedSource(t *testing.T) {
	var r recorder
	began := time.Now()
	for i, problem := range []error{changes.ErrOtherCluster, rpctypes.ErrGRPCAuthFailed, changes.ErrOtherCluster} {
		if r.sourceIsReplaced(problem, began.Add(time.Duration(i)*otherClusterAfter)) {
			t.Fatalf("replaced after problem %d: %v", i, problem)
		}
	}
}
