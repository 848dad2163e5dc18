package continuous

import (
	"errors"
	"testing"
	"time"

	"braid/cmd/internal/backup/changes"
)

func TestSourceIsReplacedOnlyAfterAWait(t *testing.T) {
	for replacedFor, want := range map[time.Duration]error{0: nil, 9 * time.Second: nil, 11 * time.Second: changes.ErrOtherCluster} {
		// The warning and the search for a gap are not due.
		r := recorder{warned: time.Now().Add(time.Hour), probed: time.Now().Add(time.Hour)}
		state := changes.State{Problem: changes.ErrOtherCluster, ReplacedFor: replacedFor}
		if err := r.checkSource(t.Context(), state); !errors.Is(err, want) {
			t.Errorf("after %v: got %v, want %v", replacedFor, err, want)
		}
	}
}
