// Package delay gives local servers the latencies of a cloud: slower syncs, and a distance between peers. It treats
// every program alike, and needs Linux 5.19 but no privileges, netem or device mapper.
//
// A seccomp filter, which the servers inherit, holds each fsync and fdatasync until a helper process lets it proceed.
// The same process relays the servers' peer connections. It is separate so that a busy load generator cannot make it
// late, and it is one thread around epoll so that it takes little CPU from the servers.
package delay

import (
	"errors"
	"fmt"
	"time"
)

// delayMax keeps a sync and a round trip well within an election timeout.
const delayMax = 100 * time.Millisecond

// Delays are added to what the machine takes.
type Delays struct {
	Sync      time.Duration // before each fsync and fdatasync
	RoundTrip time.Duration // between peers, half in each direction
}

// Validate reports a delay that is out of range.
func (d Delays) Validate() error {
	if min(d.Sync, d.RoundTrip) < 0 || max(d.Sync, d.RoundTrip) > delayMax {
		return errors.New("the delays of syncs and between peers must be between 0 and " + delayMax.String())
	}
	return nil
}

// Stats are the helper's totals since its start.
type Stats struct {
	Syncs int64
	// Chunks counts the reads from peer connections. They had Bytes, and were held for Held in all.
	Chunks, Bytes int64
	Held          time.Duration
	// FarDialed counts the connections that were lengthened because the server of MoveAway had dialed them.
	FarDialed int64
}

// Far describes a server that is further from its peers than they are from each other.
type Far struct {
	Peer      int64 // index among the peers of Start
	PID       int64
	RoundTrip time.Duration
}

// ValidateFar reports a round trip to a far server that is out of range.
func (d Delays) ValidateFar(roundTrip time.Duration) error {
	if roundTrip < d.RoundTrip || roundTrip > delayMax {
		return fmt.Errorf("the round trip to a far member must be between %s and %s", d.RoundTrip, delayMax)
	}
	return nil
}
