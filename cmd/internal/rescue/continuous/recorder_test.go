package continuous

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/rescue/changes"
)

func TestSourceIsReplacedOnlyAtAllEndpoints(t *testing.T) {
	other := &changes.MemberError{Endpoint: "a", Err: changes.ErrOtherCluster}
	otherAnd := func(err error) error {
		return &changes.Failures{Members: []error{other, &changes.MemberError{Endpoint: "b", Err: err}}}
	}
	denied := otherAnd(rpctypes.ErrGRPCAuthFailed)
	for name, c := range map[string]struct {
		problems []error
		replaced bool // by the last
	}{
		"one endpoint":             {[]error{other, other}, true},
		"two endpoints":            {[]error{other, otherAnd(changes.ErrOtherCluster)}, true},
		"the source denies":        {[]error{denied, denied}, false},
		"the source has no leader": {[]error{other, otherAnd(rpctypes.ErrGRPCNoLeader)}, false},
		"the source is down":       {[]error{other, otherAnd(context.DeadlineExceeded)}, false},
		"the wait starts again":    {[]error{other, denied, other}, false},
	} {
		var r recorder
		now := time.Now()
		for i, problem := range c.problems {
			now = now.Add(2 * otherClusterAfter)
			if got := r.sourceIsReplaced(problem, now); got != (c.replaced && i == len(c.problems)-1) {
				t.Errorf("%s: replaced is %t after problem %d", name, got, i)
			}
		}
	}
}
