package remote

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc/internal/keyset"
	"braid/watchsvc/remote/remotepb"
)

// Server answers the polls, history reads and lookups of other stores from the local replicas. It is safe for
// concurrent use.
type Server struct {
	cfg      *Config
	table    replicaTable
	polls    pendingPolls
	filters  filterCache
	previous *previousValues
	// offload runs work that would delay other polls. Service.Run makes it start a goroutine.
	offload func(func())
}

// replicaTable is what a Server needs of the table of spans.
type replicaTable interface {
	holding(id pdpb.RegionID) holding
	extend(u *update, epoch uint64, keys keyset.Set, budget int)
	// signal asks for a Step.
	signal()
}

// ReadMethods returns the methods that ServeRead handles.
func ReadMethods() []uint8 {
	return []uint8{rpcid.WatchHistory, rpcid.WatchLookup, rpcid.WatchHistoryBatch, rpcid.WatchLookupBatch}
}

// ServeRead answers another store's read of history or previous values. It reads the engine on the
// caller's goroutine.
func (s *Server) ServeRead(ctx context.Context, method uint8, payload []byte) ([]byte, error) {
	switch method {
	case rpcid.WatchHistory:
		return s.servePage(ctx, payload)
	case rpcid.WatchLookup:
		return s.serveLookup(payload, s.cfg.PageBytes)
	case rpcid.WatchHistoryBatch:
		return s.serveBatch(ctx, payload)
	case rpcid.WatchLookupBatch:
		return s.serveLookups(payload)
	}
	return nil, fmt.Errorf("watch: unknown method %d", method)
}

// recheck follows a read. Ownership ends before a discard (X4) and the GC threshold rises
// before versions are removed (C1), so only their later values vouch for what was read. The reader's hub
// applies the compaction revision, which current watchers outlast (W5).
func (s *Server) recheck(h holding) (floor mvcc.Revision, owned bool) {
	now := s.table.holding(h.replica.id)
	owned = now.replica == h.replica && now.span.Covers(h.span)
	return h.replica.Applied().Floor, owned
}

func (s *Server) servePage(ctx context.Context, payload []byte) ([]byte, error) {
	q, err := decodePageRequest(payload)
	if err != nil {
		return nil, err
	}
	empty := func(st status, floor mvcc.Revision) ([]byte, error) {
		return (&page{status: st, floor: floor, end: q.from - 1}).append(nil), nil
	}
	h := s.table.holding(q.region)
	switch q.to = min(q.to, h.through); {
	case h.replica == nil:
		return empty(statusAbsent, 0)
	case !h.span.Covers(q.span):
		return empty(statusStale, 0)
	case q.to < q.from:
		return empty(statusOK, 0)
	}
	p, err := s.readEvents(ctx, q, nil)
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

func (s *Server) readEvents(ctx context.Context, q *pageRequest, selected func(key []byte) bool) (*page, error) {
	events, end, err := readPage(ctx, s.cfg.Engine, q.start(), startOf(q.to+1), q.span, selected, min(q.bytesMax, s.cfg.PageBytes))
	return &page{events: events, end: lastRevision(end), endSub: end.Sub}, err
}

func (s *Server) serveLookup(payload []byte, budget int) ([]byte, error) {
	var req remotepb.LookupRequest
	if err := proto.Unmarshal(payload, &req); err != nil {
		return nil, err
	}
	resp, err := s.lookUp(&req, budget)
	if err != nil {
		return nil, err
	}
	return proto.Marshal(resp)
}

func (s *Server) lookUp(req *remotepb.LookupRequest, budget int) (*remotepb.LookupResponse, error) {
	resp := &remotepb.LookupResponse{}
	h := s.table.holding(pdpb.RegionID(req.Region))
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
