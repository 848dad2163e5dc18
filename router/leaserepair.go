package router

import (
	"context"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

const (
	// repairPageKeys bounds one read of a repair, so that it ends well within a request's timeout.
	repairPageKeys = 10_000
	// repairWorkers is how many leases are repaired at a time; their writes share syncs.
	repairWorkers = 32
)

// LeaseRepair counts the leases that RepairLeases changed.
type LeaseRepair struct {
	// Revoked had keys or registrations in a region and no record. Registered had a record that did not name that region.
	Revoked, Registered int64
}

// RepairLeases restores L1 after a recovery has lost writes: it deletes the keys of leases that have no record, and adds
// to each record the regions that use the lease (U9). It reads the metadata of all keys. Clients may go on meanwhile,
// and it may be repeated. It begins at from, and tells progress each key from which it could be resumed.
func (r *Router) RepairLeases(ctx context.Context, from []byte, progress func(key []byte)) (LeaseRepair, error) {
	job := leaseRepair{r: r}
	for key := append([]byte{}, from...); key != nil; {
		progress(key)
		d, ok := find(r.oracle.Regions(), key)
		if !ok {
			return job.result(), ErrNoRegion
		}
		// Registrations come first: while one is wrong, its region attaches further keys that nothing would delete.
		if err := job.checkRegistrations(ctx, d.Span.Start); err != nil {
			return job.result(), err
		}
		if err := job.checkKeys(ctx, mvcc.Span{Start: key, End: d.Span.End}); err != nil {
			return job.result(), err
		}
		key = d.Span.End
	}
	return job.result(), nil
}

type leaseRepair struct {
	r                   *Router
	revoked, registered atomic.Int64
}

func (j *leaseRepair) result() LeaseRepair { return LeaseRepair{j.revoked.Load(), j.registered.Load()} }

// leaseUses has, for each lease, a span in which it has keys or may get some.
type leaseUses map[int64]mvcc.Span

// check reads a page of uses and their records at one point, and repairs the leases whose record lacks its use.
func (j *leaseRepair) check(ctx context.Context, read func(context.Context, point) (leaseUses, error)) error {
	var broken leaseUses
	rctx, cancel := j.r.deadline(ctx)
	defer cancel()
	err := j.r.at(rctx, false, nil, func(ctx context.Context, p point) (err error) {
		if broken, err = read(ctx, p); err != nil {
			return err
		}
		records, err := j.r.reader.records(ctx, p, slices.Sorted(maps.Keys(broken)))
		maps.DeleteFunc(broken, func(id int64, span mvcc.Span) bool {
			home, _ := j.r.LeaseHome(id)
			return records[id] != nil && slices.ContainsFunc(txn.LeaseSpans(home.Span, records[id]), func(s mvcc.Span) bool { return s.Covers(span) })
		})
		return err
	})
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(repairWorkers)
	for id, span := range broken {
		group.Go(func() error { return j.repair(ctx, id, span) })
	}
	return group.Wait()
}

func (j *leaseRepair) checkRegistrations(ctx context.Context, start []byte) error {
	for after := int64(0); ; {
		last := after
		err := j.check(ctx, func(ctx context.Context, p point) (leaseUses, error) {
			var span mvcc.Span
			resp, err := j.r.reader.ask(ctx, start, func(d *pdpb.Descriptor) *regionpb.ReadRequest {
				span = d.Span
				return &regionpb.ReadRequest{Cut: p.cut, Rev: p.rev, Span: span, Leases: true, KeysOnly: true, Lease: after}
			})
			if err != nil {
				return nil, err
			}
			uses := leaseUses{}
			for _, kv := range resp.KVs[:min(len(resp.KVs), repairPageKeys)] {
				uses[kv.Lease], last = span, kv.Lease
			}
			return uses, nil
		})
		if err != nil || last == after {
			return err
		}
		after = last
	}
}

func (j *leaseRepair) checkKeys(ctx context.Context, span mvcc.Span) error {
	for done := false; !done; {
		var s *scan
		err := j.check(ctx, func(ctx context.Context, p point) (leaseUses, error) {
			s = j.r.reader.scan(p.view(p.rev), selection{noValues: true}, span)
			kvs, err := s.next(ctx, repairPageKeys)
			uses := leaseUses{}
			for _, kv := range kvs {
				if kv.Lease == 0 {
					continue
				}
				use := mvcc.Key(kv.Key)
				if before, ok := uses[kv.Lease]; ok {
					use.Start = before.Start
				}
				uses[kv.Lease] = use
			}
			return uses, err
		})
		if err != nil {
			return err
		}
		span.Start, done = s.pos, s.done
	}
	return nil
}

// repair adds a span to a lease's record. A lease without one is granted again and revoked, so that the usual rules
// delete its keys and registrations. That grant has no time to live: nobody can renew it, and it expires if the
// revocation fails.
func (j *leaseRepair) repair(ctx context.Context, id int64, use mvcc.Span) error {
	if d, ok := find(j.r.oracle.Regions(), use.Start); ok && d.Span.Covers(use) {
		use = d.Span // one span then serves all pages of the region
	}
	for grant := 1 + rand.Uint64N(math.MaxUint64); ; {
		_, err := j.r.lease(ctx, &regionpb.LeaseCommand{Op: regionpb.LeaseRegister, ID: id, Span: use})
		if err == nil {
			j.registered.Add(1)
		}
		if codeOf(err) != regionpb.LeaseNotFound {
			return err
		}
		_, err = j.r.lease(ctx, &regionpb.LeaseCommand{Op: regionpb.LeaseGrant, ID: id, Grant: grant, Span: use})
		if codeOf(err) == regionpb.LeaseExists {
			continue // a client has just granted it
		} else if err != nil {
			return err
		}
		j.revoked.Add(1)
		if _, err := j.r.lease(ctx, &regionpb.LeaseCommand{Op: regionpb.LeaseRevoke, ID: id, Grant: grant}); codeOf(err) != regionpb.LeaseNotFound {
			return err
		}
		return nil
	}
}
