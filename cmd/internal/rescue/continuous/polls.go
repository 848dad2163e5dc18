package continuous

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"braid/cmd/internal/rescue/changes"
	"braid/cmd/internal/rescue/repository"
	"braid/cmd/internal/task"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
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

func (s *service) pollLeases(ctx context.Context, out chan<- changes.Leases) {
	var known map[int64]int64
	poll(ctx, s, "leases", out, func() (*changes.Leases, error) {
		l, err := s.Source.Leases(ctx, known)
		if err == nil {
			known = forgetSome(l.TTL)
		}
		return &l, err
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

// usersPoll is the users and roles, which had changed by a revision.
type usersPoll struct {
	users   []pdpb.Setting
	through mvcc.Revision
}

func (s *service) pollUsers(ctx context.Context, recorded auth.State, out chan<- usersPoll) {
	failures := 0
	poll(ctx, s, "users", out, func() (*usersPoll, error) {
		state, err := s.Source.AuthState(ctx)
		if err != nil || state == recorded {
			return nil, err
		}
		if err := task.Sleep(ctx, changes.DownloadPause(failures)); err != nil {
			return nil, err
		}
		var u usersPoll
		err = s.withScratch(func(o changes.Scratch) (err error) {
			u.users, err = s.Source.Users(ctx, o)
			return err
		})
		if err == nil {
			u.through, err = s.Source.Head(ctx)
		}
		if failures++; err == nil {
			recorded, failures = auth.StateOf(u.users), 0
		}
		return &u, err
	})
}

// lookUp returns the TTL of leases, or 0 for those that have ended. It leaves out the rest once the source stops responding.
func (r *recorder) lookUp(ctx context.Context, ids []int64) map[int64]int64 {
	granted := map[int64]int64{}
	for len(ids) > 0 {
		round, cancel := context.WithTimeout(ctx, lookupTimeout)
		ttls, err := r.Source.LeaseTTLs(round, ids)
		cancel()
		if len(ttls) == 0 {
			if ctx.Err() == nil {
				r.warn("failed to look up new leases", err)
			}
			break
		}
		maps.Copy(granted, ttls)
		ids = slices.DeleteFunc(ids, func(id int64) bool { _, read := ttls[id]; return read })
	}
	return granted
}

// leaseBook knows which leases a log has, and decides what to add to it.
type leaseBook struct {
	leases map[int64]bookedLease
	// complete says that this run has recorded a whole list. Leases may have ended before it started.
	complete bool
}

type bookedLease struct {
	ttl int64
	// named is the revision that caused its lookup, if any.
	named mvcc.Revision
}

// unknown returns the leases that revisions name and the log lacks.
func (b *leaseBook) unknown(list []changes.Revision) (ids []int64) {
	for _, r := range list {
		for i := range r.Versions {
			if id := r.Versions[i].Lease; id != 0 && b.leases[id].ttl == 0 {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// named returns the grants to record before a revision.
func (b *leaseBook) named(r *changes.Revision, granted map[int64]int64) (grants []repository.Lease) {
	for i := range r.Versions {
		if id := r.Versions[i].Lease; granted[id] > 0 && b.leases[id].ttl == 0 {
			b.set(id, bookedLease{granted[id], r.Number})
			grants = append(grants, repository.Lease{ID: id, TTL: granted[id]})
		}
	}
	return grants
}

func (b *leaseBook) set(id int64, l bookedLease) {
	if b.leases == nil {
		b.leases = map[int64]bookedLease{}
	}
	b.leases[id] = l
}

// listed returns what to record for a poll whose revisions the log has, and whether that is a complete list.
func (b *leaseBook) listed(poll changes.Leases) (list []repository.Lease, all bool) {
	all, b.complete = !b.complete, true
	for id, l := range b.leases {
		switch _, listed := poll.TTL[id]; {
		case listed:
		case l.named <= poll.From:
			delete(b.leases, id)
			list = append(list, repository.Lease{ID: id, TTL: l.ttl, Ended: true})
		case all: // it may have been granted after the poll
			list = append(list, repository.Lease{ID: id, TTL: l.ttl})
		}
	}
	for id, ttl := range poll.TTL {
		l := b.leases[id]
		changed := l.ttl != ttl && l.named <= poll.From
		if changed {
			l.ttl = ttl
			b.set(id, l)
		}
		if all || changed {
			list = append(list, repository.Lease{ID: id, TTL: l.ttl})
		}
	}
	slices.SortFunc(list, func(a, b repository.Lease) int { return cmp.Compare(a.ID, b.ID) })
	return list, all
}
