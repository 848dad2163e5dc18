package diskspace

import "math"

// Growth estimates the logical bytes that still fit above the headroom, if new data compresses like the logical
// bytes that are stored. A disk of unknown size has no limit.
func (s Status) Growth(logical int64) float64 {
	if s.Capacity == 0 {
		return math.Inf(1)
	}
	compression := 1.0
	if s.Physical > 0 {
		compression = max(1, float64(logical)/float64(s.Physical))
	}
	return math.Floor(compression * float64(max(0, s.Available-s.Headroom)))
}
