package changes

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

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
		if d := st.State(1).ReplacedFor; d != 0 {
			t.Errorf("replaced for %v before the second endpoint has responded", d)
		}
		b.cluster++
	})
	eventually(t, func() bool { return st.State(1).ReplacedFor > 0 })

	b.locked(func() { b.timeouts = math.MaxInt })
	eventually(t, func() bool { return st.State(1).ReplacedFor == 0 })
	b.locked(func() { b.timeouts = 0 })
	eventually(t, func() bool { return st.State(1).ReplacedFor > 0 })

	b.locked(func() { b.cluster-- })
	eventually(t, func() bool {
		state := st.State(1)
		if state.Verified && state.ReplacedFor != 0 {
			t.Fatal("the source counts as replaced after it has returned")
		}
		return state.Verified
	})
}

func TestReplacedForDoesNotGrowBetweenRounds(t *testing.T) {
	var st Stream
	first := time.Now().Add(-time.Hour)
	for _, elapsed := range []time.Duration{0, time.Second, 3 * time.Second} {
		st.foreign.add(first.Add(elapsed))
		if got := st.State(0).ReplacedFor; got != elapsed {
			t.Errorf("after a round at %v: replaced for %v", elapsed, got)
		}
	}
}
