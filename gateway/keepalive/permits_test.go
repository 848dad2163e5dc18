package keepalive

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/mvcc"
)

func TestPermitsStandInOnlyForSlowSearches(t *testing.T) {
	const quick, patience, slow = time.Millisecond, 250 * time.Millisecond, 3 * time.Second
	denied := errors.New("denied")
	alice := Claim{User: etcdauth.AuthInfo{Username: "alice", Revision: 3}, Lease: 1, Settings: 5}
	otherUser, otherLease, otherSettings := alice, alice, alice
	otherUser.User.Username, otherLease.Lease, otherSettings.Settings = "bob", 2, 6

	// A check comes after a pause. Its search takes some time and finds a result, and the check returns want after waits.
	type check struct {
		pause        time.Duration
		claim        Claim
		covers       mvcc.Revision
		takes, waits time.Duration
		result, want error
	}
	waitsAndFails := func(c Claim, covers mvcc.Revision) check {
		return check{claim: c, covers: covers, takes: slow, waits: slow, result: denied, want: denied}
	}
	slowDenial := check{claim: alice, covers: 10, takes: slow, waits: patience, result: denied}
	for name, checks := range map[string][]check{
		"a quick denial counts at once": {{claim: alice, covers: 10, takes: quick, waits: quick, result: denied, want: denied}, waitsAndFails(alice, 10)},
		"a slow denial counts when it ends": {
			slowDenial,
			{claim: alice, covers: 10, takes: quick, result: denied},
			{pause: slow, claim: alice, covers: 10, takes: slow, waits: slow, result: denied, want: denied},
		},
		"a slow pass keeps the permit": {
			{claim: alice, covers: 10, takes: slow, waits: patience},
			{pause: slow, claim: alice, covers: 10, takes: slow, waits: patience},
		},
		"an older stream":       {{claim: alice, covers: 9, takes: slow, waits: patience}},
		"a later key or stream": {waitsAndFails(alice, 11)},
		"another user":          {waitsAndFails(otherUser, 10)},
		"another lease":         {waitsAndFails(otherLease, 10)},
		"other settings":        {waitsAndFails(otherSettings, 10)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var searches sync.WaitGroup
				defer searches.Wait()
				p := NewPermits(patience, searches.Go)
				first := check{claim: alice, covers: 10, takes: slow, waits: slow}
				for i, c := range append([]check{first}, checks...) {
					time.Sleep(c.pause)
					began := time.Now()
					err := p.Check(t.Context(), c.claim, c.covers, func() error {
						time.Sleep(c.takes)
						return c.result
					})
					if waited := time.Since(began); err != c.want || waited != c.waits {
						t.Errorf("check %d returned %v after %s, want %v after %s", i, err, waited, c.want, c.waits)
					}
				}
			})
		})
	}
}
