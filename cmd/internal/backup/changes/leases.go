package changes

import (
	"cmp"
	"context"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"braid/gateway"
	"braid/mvcc"
)

// lookupsMax is how many leases are looked up at once. A follower forwards each lookup to its leader.
const lookupsMax = 32

// Leases are the source's leases at some moment between two revisions.
type Leases struct {
	// TTL is the granted time of each lease, in seconds.
	TTL map[int64]int64
	// Retired says whether a lease can no longer be renewed (L16). It lacks those that were not looked up, and those with a
	// negative TTL of which the source did not say so: etcd's proxy drops that metadata.
	Retired map[int64]bool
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
	lctx, cancel := context.WithTimeout(ctx, 6*m.source.cfg.Timeout)
	defer cancel()
	list, err := pb.NewLeaseClient(m.conn).LeaseLeases(lctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return l, err
	}
	l.TTL, l.Retired = make(map[int64]int64, len(list.Leases)), map[int64]bool{}
	var unknown []int64
	for _, x := range list.Leases {
		if ttl, ok := known[x.ID]; ok {
			l.TTL[x.ID] = ttl
		} else {
			unknown = append(unknown, x.ID)
		}
	}
	if err := m.lookUp(ctx, unknown, l); err != nil {
		return l, err
	}
	for _, id := range unknown {
		if l.TTL[id] == 0 {
			delete(l.TTL, id)
		}
	}
	l.Through, err = m.head(ctx)
	return l, err
}

// LeaseTTLs returns the granted time of each lease in seconds, or 0 if the source no longer has it. With an error, the
// map lacks the leases that were not read.
func (s *Source) LeaseTTLs(ctx context.Context, ids []int64) (map[int64]int64, error) {
	l, err := s.LookUpLeases(ctx, ids)
	return l.TTL, err
}

// LookUpLeases is LeaseTTLs, and also tells which leases are retired. It sets no revisions.
func (s *Source) LookUpLeases(ctx context.Context, ids []int64) (Leases, error) {
	l := Leases{TTL: make(map[int64]int64, len(ids)), Retired: map[int64]bool{}}
	return l, s.each(ctx, func(m *member) error { return m.lookUp(ctx, ids, l) })
}

// lookUp adds the leases that l lacks.
func (m *member) lookUp(ctx context.Context, ids []int64, l Leases) error {
	ids = slices.DeleteFunc(slices.Clone(ids), func(id int64) bool { _, read := l.TTL[id]; return read })
	client := pb.NewLeaseClient(m.conn)
	var mu sync.Mutex
	group, gctx := errgroup.WithContext(ctx)
	group.SetLimit(lookupsMax)
	for i := 0; i < len(ids) && gctx.Err() == nil; i++ {
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(gctx, m.source.cfg.Timeout)
			defer cancel()
			var header metadata.MD
			resp, err := client.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: ids[i]}, grpc.Header(&header))
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			l.TTL[ids[i]] = max(resp.GrantedTTL, 0) // TTL is also -1 for a lease that is overdue
			if retired := len(header.Get(gateway.RetiredLeaseHeader)) > 0; retired || resp.TTL >= 0 {
				l.Retired[ids[i]] = retired
			}
			return nil
		})
	}
	return cmp.Or(group.Wait(), ctx.Err())
}
