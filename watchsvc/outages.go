package watchsvc

// Outages follows which of a stream's regions lack a leader, from one check to the next. Stream.Led does not tell a
// lasting outage from short ones in different regions, as when the scheduler splits and moves one after another (K15).
type Outages struct {
	stream *Stream
	checks map[*source]int // in a row at which it had no leader
}

// NewOutages returns the outages of a stream. One goroutine at a time may use them.
func NewOutages(s *Stream) *Outages { return &Outages{stream: s} }

// Check returns the most checks in a row, this one included, at which one watched region had no leader.
func (o *Outages) Check() (longest int) {
	o.stream.hub.mu.Lock()
	defer o.stream.hub.mu.Unlock()
	before := o.checks
	o.checks = map[*source]int{}
	for g := range o.stream.shares {
		for _, src := range g.sources {
			if !src.live.Led() {
				o.checks[src] = before[src] + 1
				longest = max(longest, o.checks[src])
			}
		}
	}
	return longest
}
