package compare

import (
	"cmp"
	"sync"
	"time"

	"braid/cmd/internal/tools/bench"
)

const (
	// spreadWindow is how many seconds a rate must last to count.
	spreadWindow = 10
	// spreadShare is the part of a cluster's final rate from which its load counts as spread.
	spreadShare = 0.9
)

// ScaleStart describes a new cluster from its first put until the end of their first measurement.
type ScaleStart struct {
	Puts []int64 `json:"puts_by_second"` // successful ones
	// NodesWithReplicas counts the nodes that had a voting replica of a region at the end; 0 without regions.
	NodesWithReplicas int `json:"nodes_with_replicas,omitempty"`
	// PlacedSeconds is when every node was first seen to have one.
	PlacedSeconds int `json:"placed_seconds,omitempty"`
	// SpreadSeconds is when, from then on, the puts reached spreadShare of their measured rate; 0 if that never was.
	SpreadSeconds int `json:"spread_seconds,omitempty"`
}

// reached returns the end of the first window with at least this rate that ends at or after a second, or 0.
func (s *ScaleStart) reached(perSecond float64, from int) int {
	var sum int64
	for i, n := range s.Puts {
		if sum += n; i >= spreadWindow {
			sum -= s.Puts[i-spreadWindow]
		}
		if i+1 >= max(from, spreadWindow) && float64(sum) >= perSecond*spreadWindow {
			return i + 1
		}
	}
	return 0
}

// judge sets SpreadSeconds. What was seen only at the end counts from there.
func (s *ScaleStart) judge(nodes int, finalPerSecond float64) {
	if s.NodesWithReplicas < nodes {
		return
	}
	s.PlacedSeconds = cmp.Or(s.PlacedSeconds, len(s.Puts))
	s.SpreadSeconds = cmp.Or(s.reached(spreadShare*finalPerSecond, s.PlacedSeconds), len(s.Puts))
}

// putLog counts all puts to a cluster, including those of warm-ups.
type putLog struct {
	began time.Time

	mu              sync.Mutex
	bySecond        []int64
	failed, unknown int64
}

func (l *putLog) add(err error) {
	second := int(time.Since(l.began) / time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.bySecond) <= second {
		l.bySecond = append(l.bySecond, 0)
	}
	if err == nil {
		l.bySecond[second]++
		return
	}
	if l.failed++; bench.OutcomeUnknown(err) {
		l.unknown++
	}
}
