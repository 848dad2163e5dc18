package pin

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/raftstore/raftid"
	"braid/region/pin/pinpb"
)

const callTimeout = 3 * time.Second

// Config connects a Service to its store.
type Config struct {
	Self raftid.StoreID
	// Peers returns the other members that can hold pins.
	Peers func() []raftid.StoreID
	// Call returns the result of Respond on another store.
	Call func(ctx context.Context, to raftid.StoreID) ([]byte, error)
	// TTL is how long the pins of an unreachable member last.
	TTL    time.Duration
	Logger *zap.Logger
}

// Service holds a store's pins and polls those of the others. It is safe for concurrent use.
type Service struct {
	cfg    Config
	origin time.Time

	mu     sync.Mutex
	held   []mvcc.Revision
	gate   gate
	logged mvcc.Revision // the newest compaction that was logged as delayed
}

// New returns a service without pins.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, origin: time.Now(), gate: gate{ttl: cfg.TTL}}
}

// Pin keeps every read point taken after this call readable until release. rev is a revision that the cluster has
// already reached.
func (s *Service) Pin(rev mvcc.Revision) (release func()) {
	rev = max(rev, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = append(s.held, rev)
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.held, rev)
		s.held = slices.Delete(s.held, i, i+1)
	})
}

func (s *Service) oldest() mvcc.Revision {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.held) == 0 {
		return 0
	}
	return slices.Min(s.held)
}

// Respond serves another store's poll.
func (s *Service) Respond() ([]byte, error) {
	return proto.Marshal(&pinpb.OldestResponse{Revision: int64(s.oldest())})
}

// Limit returns how far this store may collect after a committed compaction at floor. It polls the members unless
// an earlier poll has allowed floor.
func (s *Service) Limit(ctx context.Context, floor mvcc.Revision) mvcc.Revision {
	return s.limit(ctx, floor, false)
}

// UrgentLimit is Limit for a physical compaction or defragmentation. An unreachable member delays those only if it
// is known to hold a pin.
func (s *Service) UrgentLimit(ctx context.Context, floor mvcc.Revision) mvcc.Revision {
	return s.limit(ctx, floor, true)
}

func (s *Service) limit(ctx context.Context, floor mvcc.Revision, urgent bool) mvcc.Revision {
	s.mu.Lock()
	allowed := floor <= s.gate.limit
	s.mu.Unlock()
	if allowed {
		return floor
	}
	reports := s.poll(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil { // otherwise the failures say nothing about the members
		s.gate.advance(floor, reports, urgent, time.Since(s.origin))
	}
	for _, r := range reports {
		if r.oldest > 0 && r.oldest < floor && s.logged < floor {
			s.logged = floor
			s.cfg.Logger.Info("MVCC GC is waiting for a snapshot or backup", zap.Stringer("member-id", r.store),
				zap.Int64("pinned-revision", int64(r.oldest)), zap.Int64("compact-revision", int64(floor)))
		}
	}
	return min(floor, s.gate.limit)
}

func (s *Service) poll(ctx context.Context) []report {
	// Not derived from ctx's deadline: a peer could time out on that just before ctx does.
	callCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	peers := s.cfg.Peers()
	reports := make([]report, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			var resp pinpb.OldestResponse
			data, err := s.cfg.Call(callCtx, peer)
			if err == nil {
				err = proto.Unmarshal(data, &resp)
			}
			reports[i] = report{store: peer, failed: err != nil, oldest: mvcc.Revision(resp.Revision)}
		})
	}
	wg.Wait()
	return append(reports, report{store: s.cfg.Self, oldest: s.oldest()})
}
