package admission

import (
	"slices"
	"testing"

	"braid/cmd/internal/member/admission/admissionpb"
	"braid/raftstore/raftid"
)

// second is what a member observes between two ticks.
type second struct {
	leader            bool
	refused, accepted []*admissionpb.Status
	connected         raftid.StoreID
}

func TestExceptionForUnreachedRuns(t *testing.T) {
	moved2, moved3 := statusAt(member(2, 10, 20), "unix://new2"), statusAt(member(3, 10, 30), "unix://new3")
	copy3, original3 := statusAt(member(3, 10, 99), "unix://copy"), statusAt(member(3, 10), "unix://n3")
	runs := func(s ...*admissionpb.Status) []*admissionpb.Status { return s }
	during := func(now, from, to int, s ...*admissionpb.Status) []*admissionpb.Status {
		if now < from || now >= to {
			return nil
		}
		return s
	}
	const horizon = 200
	for _, tc := range []struct {
		name    string
		observe func(now int) second
		at      int // the tick that admits, or 0
		want    []*admissionpb.Status
	}{
		{"two have moved", func(int) second { return second{refused: runs(moved2, moved3)} }, 30, runs(moved2, moved3)},
		{"the second starts late", func(now int) second {
			return second{refused: append(during(now, 29, horizon, moved3), moved2)}
		}, 30, runs(moved2, moved3)},
		{"it starts long after the leader was lost", func(now int) second { return second{refused: during(now, 100, horizon, moved2)} }, 111, runs(moved2)},
		{"a copy that has stopped", func(now int) second { return second{refused: during(now, 0, 15, copy3)} }, 0, nil},
		{"a copy that called once", func(now int) second { return second{refused: during(now, 100, 101, copy3)} }, 0, nil},
		{"a copy while its original is paused", func(int) second { return second{leader: true, refused: runs(copy3)} }, 0, nil},
		{"a copy across long failovers", func(now int) second { return second{leader: now%29 == 0, refused: runs(copy3)} }, 0, nil},
		{"a copy while its original is connected", func(int) second { return second{refused: runs(copy3), connected: 3} }, 0, nil},
		{"a copy across short pauses of its original", func(now int) second {
			s := second{refused: runs(copy3)}
			if now%10 == 0 {
				s.connected = 3
			}
			return s
		}, 0, nil},
		{"a copy while its original responds", func(now int) second {
			return second{refused: runs(copy3), accepted: during(now%5, 0, 1, original3)}
		}, 0, nil},
		{"a moved member and its copy", func(int) second { return second{refused: runs(moved3, copy3, moved2)} }, 30, runs(moved2)},
		{"the copy is stopped", func(now int) second {
			return second{refused: append(during(now, 0, 50, copy3), moved3)}
		}, 60, runs(moved3)},
	} {
		var w Waiting
		var at int
		for now := 0; now < horizon && at == 0; now++ {
			o := tc.observe(now)
			for _, s := range o.accepted {
				w.Heard(s, false)
			}
			for _, s := range o.refused {
				w.Heard(s, true)
			}
			if len(w.Tick(o.leader, func(id raftid.StoreID) bool { return id == o.connected })) > 0 {
				at = now + 1
			}
		}
		if at != tc.at {
			t.Errorf("%s: admitted at tick %d, want %d", tc.name, at, tc.at)
		}
		w.Tick(true, func(raftid.StoreID) bool { return false }) // the first to connect has completed a quorum
		for i, s := range runs(moved2, moved3, copy3) {
			if got := w.Admitted(s); got != slices.Contains(tc.want, s) {
				t.Errorf("%s: run %d is admitted: %t", tc.name, i, got)
			}
		}
	}
}

// Members that admit a run under the exception record it, and it then counts as reached for the others.
func TestExceptedRunIsRecorded(t *testing.T) {
	moved := member(2, 10, 20)
	s := statusAt(moved, "unix://new")
	s.Unreached = true
	for _, excepted := range []bool{false, true} {
		witness, err := Meet(*member(1, 1), s, Contact{Dialed: true, Excepted: excepted}, Mutants{})
		response := Status(&witness, false, 2, 0)
		if Recorded(moved, response) {
			t.Error("the record of a release before 0.6 counts")
		}
		response.PeerUrls = []string{"unix://n1"}
		if (err == nil) != excepted || Recorded(moved, response) != excepted || Recorded(member(2, 10, 99), response) {
			t.Errorf("excepted %t: got %v, and recorded %t", excepted, err, Recorded(moved, response))
		}
	}
}
