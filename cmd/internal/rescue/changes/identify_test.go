package changes

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

func TestOnlyOtherClusters(t *testing.T) {
	other := &MemberError{Endpoint: "a", Err: ErrOtherCluster}
	otherAnd := func(err error) error {
		return &Failures{Members: []error{other, &MemberError{Endpoint: "b", Err: err}}}
	}
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"one endpoint":             {other, true},
		"two endpoints":            {otherAnd(ErrOtherCluster), true},
		"the source denies":        {otherAnd(rpctypes.ErrGRPCAuthFailed), false},
		"the source has no leader": {otherAnd(rpctypes.ErrGRPCNoLeader), false},
		"the source is down":       {otherAnd(context.DeadlineExceeded), false},
	} {
		if got := OnlyOtherClusters(c.err); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestSourceIsNotReplacedWhileAnEndpointHangs(t *testing.T) {
	a, b := serveFake(t), serveFake(t)
	source := openFakes(t, a, b)
	if _, err := source.IsEtcd(patient(t)); err != nil { // admits both endpoints
		t.Fatal(err)
	}
	a.locked(func() { a.cluster++ })
	var st *Stream
	b.locked(func() { // b's reads wait for the lock
		st = follow(t, source, Cursor{Revision: 1}, SpoolOptions{})
		eventually(t, func() bool { return errors.Is(st.State(1).Problem, ErrOtherCluster) })
		if st.State(1).Replaced {
			t.Error("the source counts as replaced before its second endpoint has responded")
		}
		b.cluster++
	})
	eventually(t, func() bool { return st.State(1).Replaced })

	b.locked(func() { b.cluster-- })
	eventually(t, func() bool {
		state := st.State(1)
		if state.Verified && state.Replaced {
			t.Fatal("the source counts as replaced after it has returned")
		}
		return state.Verified
	})
}
