package continuous

import (
	"cmp"
	"context"
	"hash/maphash"
	"maps"
	"slices"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/base/task"
	"braid/mvcc"
)

const (
	// pollEvery is the shortest pause between polls. After a slow one, the pause is pollPause times as long as it took.
	pollEvery = time.Second
	pollPause = 10
	// lookupTimeout bounds how long a silent source delays the revisions that name new leases. A later poll supplies those.
	lookupTimeout = time.Second
	rechecksMax   = 64
)

// poll calls read until ctx ends, and sends what it returns.
func poll[T any](ctx context.Context, s *service, what string, out chan<- T, read func() (*T, error)) {
	warn := s.warner("source")
	for {
		began := time.Now()
		result, err := read()
		pause := min(pollEvery, s.Interval)
		if err == nil {
			pause = max(pause, min(pollPause*time.Since(began), time.Minute))
		} else if ctx.Err() == nil {
			warn("failed to read the source's "+what, err)
		}
		if err == nil && result != nil {
			select {
			case out <- *result:
			case <-ctx.Done():
			}
		}
		if task.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// leasesPoll is a list of leases, and those of them whose TTL it has read itself.
type leasesPoll struct {
	changes.Leases
	fresh map[int64]bool
}

func (s *service) pollLeases(ctx context.Context, out chan<- leasesPoll) {
	var known map[int64]int64
	poll(ctx, s, "leases", out, func() (*leasesPoll, error) {
		l, err := s.Source.Leases(ctx, known)
		if err != nil {
			return nil, err
		}
		fresh := map[int64]bool{}
		for id := range l.TTL {
			if known[id] == 0 {
				fresh[id] = true
			}
		}
		known = forgetSome(l.TTL)
		return &leasesPoll{l, fresh}, nil
	})
}

// forgetSome makes the next poll look up a sample again: an id can be revoked and granted with another TTL between two
// polls. The order of a map is random.
func forgetSome(ttls map[int64]int64) map[int64]int64 {
	known := maps.Clone(ttls)
	for id := range ttls {
		if delete(known, id); len(ttls)-len(known) == rechecksMax {
			break
		}
	}
	return known
}

// lookUp returns the TTL of leases, or 0 for those that have ended. It leaves out the rest once the source stops responding.
func (r *recorder) lookUp(ctx context.Context, ids []int64) changes.Leases {
	granted := changes.Leases{TTL: map[int64]int64{}, Retired: map[int64]bool{}}
	for len(ids) > 0 {
		round, cancel := context.WithTimeout(ctx, lookupTimeout)
		found, err := r.Source.LookUpLeases(round, ids)
		cancel()
		if len(found.TTL) == 0 {
			if ctx.Err() == nil {
				r.warn("failed to look up new leases", err)
			}
			break
		}
		maps.Copy(granted.TTL, found.TTL)
		maps.Copy(granted.Retired, found.Retired)
		ids = slices.DeleteFunc(ids, func(id int64) bool { _, read := found.TTL[id]; return read })
	}
	return granted
}

// leaseBook knows which leases a log has, and decides what to add to it.
type leaseBook struct {
	leases map[int64]bookedLease
	// complete says that this run has recorded a whole list. Leases may have ended before it started.
	complete bool
	// holders has one key of each lease that was looked up. While the key stays, the id has not been revoked and granted
	// again. The keys are hashed, to bound the memory for each lease.
	holders map[uint64]int64
}

var holderSeed = maphash.MakeSeed()

type bookedLease struct {
	ttl     int64
	retired bool
	// named is the revision that caused its lookup, if any.
	named mvcc.Revision
	// held says that holders has a key of it.
	held bool
}

// unknown returns the leases that revisions name, and that the log lacks or may have from an earlier grant.
func (b *leaseBook) unknown(list []changes.Revision) (ids []int64) {
	released := map[int64]bool{}
	for _, r := range list {
		for i := range r.Versions {
			v := &r.Versions[i]
			if id := b.holders[maphash.Bytes(holderSeed, v.Key)]; id != v.Lease {
				released[id] = true
			}
			if v.Lease != 0 && (!b.leases[v.Lease].held || released[v.Lease]) {
				ids = append(ids, v.Lease)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// named returns the grants to record before a revision.
func (b *leaseBook) named(r *changes.Revision, granted changes.Leases) (grants []repository.Lease) {
	for i := range r.Versions {
		v := &r.Versions[i]
		key := maphash.Bytes(holderSeed, v.Key)
		if id := b.holders[key]; id != 0 && id != v.Lease {
			delete(b.holders, key)
			if l, booked := b.leases[id]; booked {
				l.held = false
				b.set(id, l)
			}
		}
		if ttl := granted.TTL[v.Lease]; ttl > 0 && !b.leases[v.Lease].held {
			retired := granted.Retired[v.Lease]
			b.set(v.Lease, bookedLease{ttl: ttl, retired: retired, named: r.Number, held: true})
			b.holders[key] = v.Lease
			grants = append(grants, repository.Lease{ID: v.Lease, TTL: ttl, Retired: retired})
		}
	}
	return grants
}

func (b *leaseBook) set(id int64, l bookedLease) {
	if b.leases == nil {
		b.leases, b.holders = map[int64]bookedLease{}, map[uint64]int64{}
	}
	b.leases[id] = l
}

// listed returns what to record for a poll whose revisions the log has, and whether that is a complete list.
func (b *leaseBook) listed(poll leasesPoll) (list []repository.Lease, all bool) {
	all, b.complete = !b.complete, true
	for id, l := range b.leases {
		switch _, listed := poll.TTL[id]; {
		case listed:
		case l.named <= poll.From:
			delete(b.leases, id)
			list = append(list, repository.Lease{ID: id, TTL: l.ttl, Ended: true})
		case all: // it may have been granted after the poll
			list = append(list, repository.Lease{ID: id, TTL: l.ttl, Retired: l.retired})
		}
	}
	for id, ttl := range poll.TTL {
		l := b.leases[id]
		// A poll repeats the TTL that it has read before, which may be that of an earlier grant.
		retired, told := poll.Retired[id]
		changed := l.named <= poll.From && (l.ttl != ttl && (l.ttl == 0 || poll.fresh[id]) || told && l.retired != retired)
		if changed {
			l.ttl, l.retired = ttl, retired
			b.set(id, l)
		}
		if all || changed {
			list = append(list, repository.Lease{ID: id, TTL: l.ttl, Retired: l.retired})
		}
	}
	slices.SortFunc(list, func(a, b repository.Lease) int { return cmp.Compare(a.ID, b.ID) })
	return list, all
}
