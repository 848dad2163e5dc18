// Package standing is the one judge of a member's health. It keeps three questions apart: whether a member is reachable,
// whether it has caught up, and whether it is wanted as a leader. The last is a preference, and never a ban (K8).
//
// Each member runs a Judge, which turns its own facts into a Claim for its probes. Of turns the claims into standings,
// Order ranks a group's voters by them, and a Tenure decides whether a leader steps down.
//
// The package has no clock, lock or I/O, and its caller owns each value. docs/design/health.md has the rules.
package standing

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

// Standing says how much a member is wanted as a leader or as a source of data. A lower one is better.
type Standing uint8

// The standings, best first.
const (
	Normal     Standing = iota
	LastChoice          // it works, but other members would lead better
	CatchingUp          // it has not applied the writes that it missed before its start
	Down                // it does not respond, cannot write, or is stopping
)

// String returns the manual's word.
func (s Standing) String() string {
	return [...]string{"normal", "last choice", "catching up", "down"}[s]
}

// Claim is what a member says of itself in its probes.
type Claim struct {
	// Impaired says that it has crashed repeatedly, or that its links are slow or blocked.
	Impaired bool
	// Declared says that its operator does not want it to lead.
	Declared   bool
	CatchingUp bool
	// Stopping says that it is giving up its leadership for a planned stop, and must not get it back.
	Stopping bool
	// ElectionTimeout is zero until the member's first claim arrives.
	ElectionTimeout time.Duration
	// Index is the commit index of its replica of PD, or zero.
	Index uint64
}

// Member is what one member knows of another, or of itself.
type Member struct {
	Alive bool
	Claim
}

// Of returns a member's standing. cluster yields all members, including this one.
func Of(m Member, cluster iter.Seq[Member]) Standing {
	switch {
	case !m.Alive || m.Stopping:
		return Down
	case m.CatchingUp:
		return CatchingUp
	case IsLastChoice(m, cluster):
		return LastChoice
	}
	return Normal
}

// IsLastChoice reports whether a member should leave leadership to others, even once it is up and has caught up.
func IsLastChoice(m Member, cluster iter.Seq[Member]) bool {
	return (m.Impaired || m.Declared) && hasBetter(m, cluster)
}

// hasBetter is separate from IsLastChoice, so that a healthy member costs no allocation.
func hasBetter(m Member, cluster iter.Seq[Member]) bool {
	members, impaired, wanted := 0, 0, 0
	for other := range cluster {
		members++
		if other.Alive && other.Impaired {
			impaired++
		}
		if other.Alive && !other.Declared {
			wanted++
		}
	}
	return m.Impaired && isException(impaired, members) || m.Declared && wanted > 0
}

// isException reports whether a trait of some members can be held against them. If half of the cluster shares it, its
// cause is not theirs, and the rest could not carry their work.
func isException(affected, members int) bool { return 2*affected < members }

// Order returns the candidates that are not down, best first. Equals keep their order.
func Order[T any](candidates []T, standing func(T) Standing) []T {
	// Each standing is read once, because it may change during the sort.
	type ranked struct {
		candidate T
		standing  Standing
	}
	var live []ranked
	for _, c := range candidates {
		if s := standing(c); s != Down {
			live = append(live, ranked{c, s})
		}
	}
	slices.SortStableFunc(live, func(a, b ranked) int { return cmp.Compare(a.standing, b.standing) })
	order := make([]T, len(live))
	for i, r := range live {
		order[i] = r.candidate
	}
	return order
}
