package diskspace

import (
	"math"
	"testing"
)

func TestGrowth(t *testing.T) {
	const logical = 200
	for name, c := range map[string]struct {
		status Status
		want   float64
	}{
		"files larger than the data": {Status{Capacity: 1000, Available: 600, Headroom: 100, Physical: 400}, 500},
		"compressed":                 {Status{Capacity: 1000, Available: 600, Headroom: 100, Physical: 50}, 2000},
		"files not measured":         {Status{Capacity: 1000, Available: 600, Headroom: 100}, 500},
		"below the headroom":         {Status{Capacity: 1000, Available: 60, Headroom: 100, Physical: 50}, 0},
		"unknown disk":               {Status{}, math.Inf(1)},
	} {
		if got := c.status.Growth(logical); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
