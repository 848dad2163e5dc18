package load

import (
	"cmp"
	"slices"
)

// What a boundary adds to a request that crosses it, in units of load. Those of writes and leases are fitted to the
// CPU time per request of local clusters, before and after a split.
const (
	// txnCost is for each further region of a write, which prepares and is decided there. Two puts are two units, and
	// cost about three times as much in two regions.
	txnCost = 4
	// scanCost is for each further region of a read, which takes one more peer call but no client's call.
	scanCost = 0.5
	// leaseCost is for a lease whose record is parted from its keys: it needs a registration, and ends by a
	// transaction. Granting, attaching and revoking are three units. They then cost 1.7 times as much on three nodes,
	// and more on nine, where more of the calls are remote.
	leaseCost = 4
)

// cost is the work that boundaries add, as a share of the work without them.
type cost struct {
	keys   float64 // of requests with keys on both sides
	leases float64 // of leases with the record on one side and a key on the other
}

func (c cost) total() float64 { return c.keys + c.leases }

// crossingCost returns what ascending boundaries add to the requests of a sample, which is not empty.
//
// A lease pays once, however often it is used, so the puts that cross are scaled down to the number of grants.
// Revocations and expiries would show the cost only a TTL after the load began, and do not name their keys.
func crossingCost(sample []Request, boundaries keyList) cost {
	var work, extra, grants, attached, parted float64
	for i := range sample {
		r := &sample[i]
		work += r.work()
		part := boundaries.through(r.First)
		crossed := max(0, boundaries.through(r.Last)-part)
		switch r.Op {
		case Grant:
			grants += r.count()
		case Scan:
			extra += scanCost * float64(crossed) * r.count()
		case Update:
			// It has at most one key per unit, and skips the regions between them.
			extra += txnCost * float64(min(crossed, max(1, r.Units-1))) * r.count()
		}
		if r.Lease == nil {
			continue
		}
		attached += r.count()
		if crossed > 0 || boundaries.through(r.Lease) != part {
			parted += r.count()
		}
	}
	if attached > grants {
		parted *= grants / attached
	}
	return cost{keys: extra / work, leases: leaseCost * parted / work}
}

// costliestFirst returns boundaries in descending order of what each costs alone.
func costliestFirst(sample []Request, boundaries keyList) [][]byte {
	alone := make(map[string]float64, len(boundaries))
	for _, key := range boundaries {
		alone[string(key)] = crossingCost(sample, keyList{key}).total()
	}
	return slices.SortedStableFunc(slices.Values(boundaries), func(a, b []byte) int { return cmp.Compare(alone[string(b)], alone[string(a)]) })
}
