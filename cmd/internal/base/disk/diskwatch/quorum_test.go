package diskwatch

import (
	"testing"
	"time"

	"go.uber.org/zap"
)

func TestStalledDiskIsDownIfOthersCanGoOn(t *testing.T) {
	var wait time.Duration
	m := New(time.Second, zap.NewNop(), Source{Name: "wal", Wait: func() time.Duration { return wait }})
	for _, c := range []struct {
		seconds, healthy, voters int
		want                     bool
	}{{1, 2, 3, false}, {2, 2, 3, true}, {2, 1, 3, false}, {2, 2, 4, false}, {2, 3, 5, true}, {29, 0, 3, false}, {30, 0, 3, true}} {
		wait = time.Duration(c.seconds) * time.Second
		m.SetPeers(c.healthy, c.voters)
		if m.Facts().Down() != c.want {
			t.Errorf("%+v: got %v", c, !c.want)
		}
	}
	m.Slow(0)
	if wait = 0; !m.Slow(slowFor-1) || m.Slow(slowFor) {
		t.Errorf("a slow operation should count for %v", slowFor)
	}
}
