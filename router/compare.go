package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/internal/etcdrule"
)

// compares evaluates a list of compares in a snapshot, of which some keys are there; all must hold.
func (r *reader) compares(ctx context.Context, v view, a ahead, first firstPages, list []*pb.Compare) (bool, error) {
	for _, c := range list {
		ok, err := r.compare(ctx, v, a, first, c)
		if !ok || err != nil {
			return false, err
		}
	}
	return true, nil
}

// compare evaluates one compare: every key of its range must satisfy it.
func (r *reader) compare(ctx context.Context, v view, a ahead, first firstPages, c *pb.Compare) (bool, error) {
	if kv, ok := a[string(c.Key)]; ok && len(c.RangeEnd) == 0 {
		if kv == nil {
			return etcdrule.HoldsWithoutKey(c), nil
		}
		return etcdrule.Holds(c, kv), nil
	}
	s := r.chargedScan(budget.From(ctx), v, compareSelection(c), rangeSpan(c.Key, c.RangeEnd))
	s.ahead = first.take(v, s.sel, s.span)
	found := false
	for !s.done {
		kvs, err := s.next(ctx, 0)
		if err != nil {
			return false, err
		}
		s.keepOnly(nil)
		found = found || len(kvs) > 0
		for _, kv := range kvs {
			if !etcdrule.Holds(c, kv) {
				return false, nil
			}
		}
	}
	return found || etcdrule.HoldsWithoutKey(c), nil
}

func compareSelection(c *pb.Compare) selection { return selection{keysOnly: bareCompare(c)} }

// bareCompare says whether a compare needs neither value nor lease.
func bareCompare(c *pb.Compare) bool {
	return c.Target != pb.Compare_VALUE && c.Target != pb.Compare_LEASE
}
