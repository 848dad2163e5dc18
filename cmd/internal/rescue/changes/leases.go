package changes

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"braid/mvcc"
)

// lookupsMax is how many leases are looked up at once. A follower forwards each lookup to its leader.
const lookupsMax = 32

// Leases are the source's leases at some moment between two revisions.
type Leases struct {
	// TTL is the granted time of each lease, in seconds.
	TTL map[int64]int64
	// From and Through enclose that moment. A lease that is missing was either granted after From, or has lost its keys
	// by Through. A reader may therefore remove it once it has Through, unless a key names it.
	From, Through mvcc.Revision
}

// Leases lists the leases, and looks up the TTL of those that known lacks. It does not notice if a known id was
// revoked and granted again with another TTL.
func (s *Source) Leases(ctx context.Context, known map[int64]int64) (l Leases, err error) {
	err = s.each(ctx, func(m *member) (err error) {
		l, err = m.leases(ctx, known)
		return err
	})
	return l, err
}

func (m *member) leases(ctx context.Context, known map[int64]int64) (l Leases, err error) {
	// etcd lists the member's own leases, so this read must make it catch up first.
	if l.From, err = m.head(ctx); err != nil {
		return l, err
	}
	client, timeout := pb.NewLeaseClient(m.conn), m.source.cfg.Timeout
	lctx, cancel := context.WithTimeout(ctx, 6*timeout)
	defer cancel()
	list, err := client.LeaseLeases(lctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return l, err
	}
	l.TTL = make(map[int64]int64, len(list.Leases))
	unknown := slices.DeleteFunc(list.Leases, func(x *pb.LeaseStatus) bool {
		ttl, ok := known[x.ID]
		if ok {
			l.TTL[x.ID] = ttl
		}
		return ok
	})
	granted := make([]int64, len(unknown))
	group, gctx := errgroup.WithContext(ctx)
	group.SetLimit(lookupsMax)
	for i := 0; i < len(unknown) && gctx.Err() == nil; i++ {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(gctx, timeout)
			defer cancel()
			resp, err := client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: unknown[i].ID})
			granted[i] = resp.GetGrantedTTL() // TTL is also -1 for a lease that is overdue
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return l, err
	}
	for i, ttl := range granted {
		if ttl > 0 {
			l.TTL[unknown[i].ID] = ttl
		}
	}
	l.Through, err = m.head(ctx)
	return l, err
}
