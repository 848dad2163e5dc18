package pin

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/pin/pinpb"
)

const (
	callTimeout = 3 * time.Second
	// watchersEvery is how often AwaitWatchers polls.
	watchersEvery = 20 * time.Millisecond
)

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

// Service polls the members for a Table. It is safe for concurrent use.
type Service struct {
	cfg    Config
	origin time.Time
	table  *Table
	// watched returns this store's Report.Watched.
	watched func() mvcc.Revision

	mu     sync.Mutex
	logged mvcc.Revision // the newest compaction that was logged as delayed
}

// New returns a service without pins.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, origin: time.Now(), table: NewTable(cfg.Self, cfg.TTL), watched: func() mvcc.Revision { return 0 }}
}

// BindWatchers sets the source of this store's Report.Watched. It must precede all polls.
func (s *Service) BindWatchers(oldest func() mvcc.Revision) { s.watched = oldest }

// Pin is Table.Pin.
func (s *Service) Pin(rev mvcc.Revision) (release func()) { return s.table.Pin(rev) }

// Allowed is Table.Allowed.
func (s *Service) Allowed() mvcc.Revision { return s.table.Allowed() }

// Respond serves another store's poll.
func (s *Service) Respond() ([]byte, error) {
	return proto.Marshal(&pinpb.OldestResponse{Revision: int64(s.table.Oldest()), Watched: int64(s.watched())})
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

// AwaitWatchers returns once no current watcher needs history below floor, or after patience. It precedes UrgentLimit,
// which would leave that history to the background GC.
func (s *Service) AwaitWatchers(ctx context.Context, floor mvcc.Revision, patience time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, min(patience, watchedMax))
	defer cancel()
	needs := func(r Report) bool { return r.Watched > 0 && r.Watched < floor }
	for floor > s.Allowed() && slices.ContainsFunc(s.poll(ctx), needs) {
		if backoff.Sleep(ctx, watchersEvery) != nil {
			return
		}
	}
}

func (s *Service) limit(ctx context.Context, floor mvcc.Revision, urgent bool) mvcc.Revision {
	if floor <= s.Allowed() {
		return floor
	}
	reports := s.poll(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil { // otherwise the failures say nothing about the members
		if blocking := s.table.Advance(floor, reports, urgent, time.Since(s.origin)); len(blocking) > 0 && s.logged < floor {
			s.logged = floor
			s.cfg.Logger.Info("MVCC GC is waiting for a snapshot or backup", zap.Stringer("member-id", blocking[0].Store),
				zap.Int64("pinned-revision", int64(blocking[0].Oldest)), zap.Int64("compact-revision", int64(floor)))
		}
	}
	return min(floor, s.Allowed())
}

func (s *Service) poll(ctx context.Context) []Report {
	// Not derived from ctx's deadline: a peer could time out on that just before ctx does.
	callCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	peers := s.cfg.Peers()
	reports := make([]Report, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			var resp pinpb.OldestResponse
			data, err := s.cfg.Call(callCtx, peer)
			if err == nil {
				err = proto.Unmarshal(data, &resp)
			}
			reports[i] = Report{Store: peer, Failed: err != nil, Oldest: mvcc.Revision(resp.Revision), Watched: mvcc.Revision(resp.Watched)}
		})
	}
	wg.Wait()
	return append(reports, Report{Store: s.cfg.Self, Watched: s.watched()})
}
