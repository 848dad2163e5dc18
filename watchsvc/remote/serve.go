package remote

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/rpcid"
	"braid/watchsvc/remote/remotepb"
)

// ReadMethods returns the methods that ServeRead handles.
func ReadMethods() []uint8 { return []uint8{rpcid.WatchHistory, rpcid.WatchGet, rpcid.WatchLookup} }

// ServeRead answers another store's read of history or previous values. It reads the engine on the
// caller's goroutine.
func (s *Service) ServeRead(ctx context.Context, method uint8, payload []byte) ([]byte, error) {
	switch method {
	case rpcid.WatchHistory:
		return s.servePage(ctx, payload, s.readEvents)
	case rpcid.WatchGet:
		return s.servePage(ctx, payload, s.readVersion)
	case rpcid.WatchLookup:
		return s.serveLookup(payload)
	}
	return nil, fmt.Errorf("watch: unknown method %d", method)
}

// holding is what a local replica held at one moment.
type holding struct {
	replica *replica // nil if there is none
	span    mvcc.Span
	through mvcc.Revision
}

func (s *Service) holding(id pdpb.RegionID) holding {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r := s.replicas[id]; r != nil {
		return holding{r, r.span, s.heldThrough(r)}
	}
	return holding{}
}

// recheck follows a read. Ownership ends before a discard (X4) and the GC threshold rises
// before versions are removed (C1), so only their later values vouch for what was read. The reader's hub
// applies the compaction revision, which current watchers outlast (W5).
func (s *Service) recheck(h holding) (floor mvcc.Revision, owned bool) {
	now := s.holding(h.replica.id)
	owned = now.replica == h.replica && now.span.Covers(h.span) || s.cfg.Mutants.NoOwnershipCheck
	return h.replica.Applied().Floor, owned
}

func (s *Service) servePage(ctx context.Context, payload []byte, read func(context.Context, *pageRequest) (*page, error)) ([]byte, error) {
	q, err := decodePageRequest(payload)
	if err != nil {
		return nil, err
	}
	empty := func(st status, floor mvcc.Revision) ([]byte, error) {
		return (&page{status: st, floor: floor, end: q.from - 1}).append(nil), nil
	}
	h := s.holding(q.region)
	switch q.to = min(q.to, h.through); {
	case h.replica == nil:
		return empty(statusAbsent, 0)
	case !h.span.Covers(q.span):
		return empty(statusStale, 0)
	case q.to < q.from:
		return empty(statusOK, 0)
	}
	p, err := read(ctx, q)
	floor, owned := s.recheck(h)
	switch {
	case !owned:
		return empty(statusAbsent, 0)
	case floor > q.from:
		return empty(statusCompacted, floor)
	case err != nil:
		return nil, err
	}
	p.floor = floor
	return p.append(nil), nil
}

func (s *Service) readEvents(ctx context.Context, q *pageRequest) (*page, error) {
	from := mvcc.EventID{Rev: q.from, Sub: q.fromSub}
	events, end, err := s.readPage(ctx, from, startOf(q.to+1), q.span, min(q.bytesMax, s.cfg.PageBytes), q.partial)
	return &page{events: events, end: lastRevision(end), endSub: end.Sub}, err
}

func (s *Service) readVersion(_ context.Context, q *pageRequest) (*page, error) {
	p := &page{end: q.to}
	v, found, err := s.cfg.Engine.Get(q.span.Start, q.to)
	if found {
		p.events = []mvcc.Version{v}
	}
	return p, err
}

func (s *Service) serveLookup(payload []byte) ([]byte, error) {
	var req remotepb.LookupRequest
	if err := proto.Unmarshal(payload, &req); err != nil {
		return nil, err
	}
	resp, err := s.lookUp(&req, s.cfg.PageBytes)
	if err != nil {
		return nil, err
	}
	return proto.Marshal(resp)
}

func (s *Service) lookUp(req *remotepb.LookupRequest, budget int) (*remotepb.LookupResponse, error) {
	resp := &remotepb.LookupResponse{}
	h := s.holding(pdpb.RegionID(req.Region))
	if h.replica == nil {
		return resp, nil
	}
	var versions []*remotepb.Version
	for _, l := range req.Lookups {
		at := mvcc.Revision(l.Revision)
		if budget <= 0 || at > h.through || !h.span.Contains(l.Key) {
			break
		}
		v, found, err := s.cfg.Engine.Get(l.Key, at)
		if err != nil {
			return nil, err
		}
		if !found {
			v = mvcc.Version{}
		}
		versions = append(versions, &remotepb.Version{
			CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease, Value: v.Value,
		})
		budget -= len(v.Value) + eventOverheadBytes
	}
	if floor, owned := s.recheck(h); owned {
		resp.Versions, resp.Floor = versions, int64(floor)
	}
	return resp, nil
}
