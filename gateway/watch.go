package gateway

import (
	"context"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/region/regionpb"
	"braid/watchsvc"
)

const (
	// progressIntervalDefault and progressIntervalMin are etcd's.
	progressIntervalDefault = 10 * time.Minute
	progressIntervalMin     = 100 * time.Millisecond
)

// errTooManyWatchers ends the stream, so that its client retries. A canceled watcher is never retried, and etcd's gRPC
// proxy does not pass the cancellation on.
var errTooManyWatchers = status.Error(codes.Unavailable, "braid: too many watchers; resume the watch later")

// watchServer is etcd's Watch service over the hub of this node.
type watchServer struct {
	s *Server
	pb.UnsafeWatchServer
}

// watchTag is what a watcher's responses need to know of its request.
type watchTag struct {
	prevKV, fragment, progress bool
	watched                    *watchedRange
}

// watchStream is one Watch call. The handler's goroutine sends, one other receives; they share
// only access, revoker and the watchsvc.Stream, so the order of what is sent is that of its queue.
type watchStream struct {
	s       *Server
	grpc    pb.Watch_WatchServer
	out     *watchsvc.Stream
	access  *watchAccess
	revoker *watchRevoker
	// due holds the watchers that asked for progress notifications; false skips the next, because
	// events were sent meanwhile.
	due    map[int64]bool
	shared sharedEvents
	quick  bool // the last response had no more than the events of the one before, and they are small
	memory watchMemory
	sent   uint // responses with events
	// fragmented is set while a revision is partly sent.
	fragmented bool
	// leaderless is closed once a required leader has been missing for too long. Only the sender uses it.
	leaderless <-chan struct{}
	// authorized is set once any watch was. Only the receiver uses it.
	authorized bool
}

// Watch serves one stream until the client goes, the node stops, or a leader is required and
// missing.
func (w *watchServer) Watch(stream pb.Watch_WatchServer) error {
	ws := &watchStream{s: w.s, grpc: stream, out: w.s.cfg.Watches.NewStream(), access: newWatchAccess(w.s), due: map[int64]bool{}}
	defer ws.out.Close()
	ws.revoker = newWatchRevoker(ws)
	ws.memory = watchMemory{s: w.s, traffic: w.s.trafficOf(stream.Context())}
	w.s.openAccount(stream.Context(), &ws.memory.account, nil)
	defer ws.memory.release()
	ws.out.SetMemory(&ws.memory)
	if addr := auth.ClientAddress(stream.Context()); addr != "" {
		ws.out.SetClient(addr)
	}
	// gRPC ends Recv when this handler has returned, so the receiver outlives it by a moment; Stop
	// waits for it.
	received := make(chan error, 1)
	w.s.receivers.Go(func() { received <- ws.receive() })
	return ws.send(received)
}

// receive takes the client's requests, until it has no more (nil) or the stream ends.
func (ws *watchStream) receive() error {
	ctx := ws.grpc.Context()
	for {
		req, err := ws.grpc.Recv()
		if errors.Is(err, io.EOF) {
			return nil // the client may go on listening
		}
		if err != nil {
			return err
		}
		switch r := req.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			if r.CreateRequest != nil {
				err = ws.create(ctx, r.CreateRequest)
			}
		case *pb.WatchRequest_CancelRequest:
			if r.CancelRequest != nil {
				err = ws.out.Cancel(ctx, r.CancelRequest.WatchId)
			}
		case *pb.WatchRequest_ProgressRequest:
			if r.ProgressRequest != nil {
				ws.out.RequestProgress()
			}
		}
		if err != nil {
			return err
		}
	}
}

func (ws *watchStream) create(ctx context.Context, r *pb.WatchCreateRequest) error {
	if r.StartRevision < 0 {
		return ws.out.Refuse(ctx, rpctypes.ErrCompacted)
	}
	watched := &watchedRange{key: watchKey(r.Key), end: r.RangeEnd, proxied: r.PrevKv && r.ProgressNotify, next: mvcc.Revision(r.StartRevision)}
	watched.checked = ws.s.cfg.Auth.Latest()
	err := ws.access.authorize(ctx, func(a asks) error { return ws.revoker.permit(a, watched) })
	if err != nil {
		ws.s.audit(ctx, "", pb.Watch_Watch_FullMethodName, r, nil, err)
		return ws.refuse(ctx, err)
	}
	ws.authorized = true
	req := watchsvc.Request{
		ID: r.WatchId, Span: watchSpan(r.Key, r.RangeEnd), Start: mvcc.Revision(r.StartRevision), Fragment: r.Fragment, PrevKV: r.PrevKv,
		Tag: watchTag{prevKV: r.PrevKv, fragment: r.Fragment, progress: r.ProgressNotify, watched: watched},
	}
	for _, f := range r.Filters {
		switch f {
		case pb.WatchCreateRequest_NOPUT:
			req.NoPut = true
		case pb.WatchCreateRequest_NODELETE:
			req.NoDelete = true
		}
	}
	if req.Start > 0 && req.Start == ws.s.cfg.Auth.PartialRevision() &&
		len(metadata.ValueFromIncomingContext(ctx, auth.PartialHeader)) == 0 {
		return ws.out.WatchCompacted(ctx, req)
	}
	return ws.out.Watch(ctx, req)
}

// refuse cancels a watch that could not be authorized, or ends the stream if a new one may succeed.
func (ws *watchStream) refuse(ctx context.Context, refusal error) error {
	if status.Code(refusal) == codes.Unavailable {
		return refusal
	}
	// A stream that has watches stays, since they outlive a change of their user's password.
	if !ws.authorized {
		if err := ws.s.stale.reopen(ctx, refusal); err != nil {
			return err
		}
	}
	return ws.out.Refuse(ctx, watchRefusal(refusal))
}

// watchRefusal is the reason that a watch is told which is not permitted, as etcd words it: with the code.
func watchRefusal(err error) error {
	switch err = toStatus(err); err {
	case rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty:
		return err
	}
	return rpctypes.ErrGRPCPermissionDenied
}

func watchKey(key []byte) []byte {
	if len(key) == 0 {
		return []byte{0}
	}
	return key
}

// watchSpan is what etcd's key and range_end mean in a watch: an empty key is the smallest one, an
// end of one zero byte means everything from the key on.
func watchSpan(key, end []byte) mvcc.Span { return regionpb.RangeSpan(watchKey(key), end) }

// send sends what the stream holds, and looks at its clocks.
func (ws *watchStream) send(received <-chan error) error {
	ctx := ws.grpc.Context()
	interval := ws.s.cfg.ProgressNotifyInterval
	// As in etcd, streams that began together do not all report together.
	progress := time.NewTicker(interval + min(rand.N(interval/10), math.MaxInt64-interval))
	defer progress.Stop()
	leaderless, done := ws.s.leaderless.channel(ctx, watchsvc.NewOutages(ws.out).Check)
	defer done()
	ws.leaderless = leaderless
	for sent := 1; ; sent++ {
		more, err := ws.sendNext(ctx)
		if err != nil {
			return ws.ended(err)
		}
		// The client can create no other watcher. Patroni before 4.1 ignores the cancellation, and would wait for ever.
		if !more && received == nil && ws.out.Dropped() {
			return nil
		}
		if more && ws.quick && sent%sentPerLook != 0 {
			continue
		}
		ready := ws.out.Ready()
		if more {
			ready = alwaysReady
		}
		select {
		case <-ctx.Done():
			return ws.ended(ctx.Err())
		case <-ws.s.stopping:
			return rpctypes.ErrGRPCStopped
		default:
		}
		select {
		case <-ready:
		case <-ctx.Done():
			return ws.ended(ctx.Err())
		case <-ws.s.stopping:
			return rpctypes.ErrGRPCStopped
		case err := <-received:
			if err != nil {
				return ws.ended(err)
			}
			received = nil
		case <-progress.C:
			began := time.Now()
			for id, due := range ws.due {
				if due {
					ws.out.Progress(id)
				}
				ws.due[id] = true
			}
			ws.s.metrics.watchSends.progress.Observe(time.Since(began).Seconds())
		case <-ws.revoker.outdated():
			ws.revoker.refresh(ctx, ws.s.cfg.Auth.Latest())
		case <-ws.revoker.graceOver:
			err := ws.revoker.expire(ctx)
			if err != nil {
				return err
			}
		case <-ws.access.failed:
			return ws.ended(ws.access.err)
		case <-leaderless:
			return rpctypes.ErrGRPCNoLeader
		}
	}
}

// sentPerLook is after how many responses the sender looks what else there is (what makes it end, a report of
// progress that is due) while the same small events go to one watcher after the other.
const sentPerLook = 32

var alwaysReady = func() <-chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

// ended is how a stream's end is told to the client.
func (ws *watchStream) ended(err error) error {
	switch {
	case errors.Is(err, watchsvc.ErrClosed):
		return rpctypes.ErrGRPCStopped
	case errors.Is(err, context.Canceled), status.Code(err) == codes.Canceled:
		return rpctypes.ErrGRPCWatchCanceled
	}
	return toStatus(err)
}

// sendNext sends the next response, and says whether there was one.
func (ws *watchStream) sendNext(ctx context.Context) (bool, error) {
	r, ok, err := ws.out.Next(ctx)
	if err != nil || !ok {
		ws.memory.release()
		return false, err
	}
	if errors.Is(r.Refused, watchsvc.ErrTooMany) {
		return false, errTooManyWatchers
	}
	tag, _ := r.Tag.(watchTag)
	switch {
	case r.Canceled:
		delete(ws.due, r.ID)
		ws.revoker.canceled(r.ID)
	case r.Created && tag.progress:
		ws.due[r.ID] = true
	case (len(r.Events) > 0 || r.Unread != nil) && tag.progress:
		ws.due[r.ID] = false
	}
	err = ws.sendAny(ctx, r, tag)
	switch {
	case errors.Is(err, errWatcherDropped):
		return true, nil
	case err == nil && r.Created && !r.Canceled:
		ws.revoker.created(ctx, &r, tag.watched)
	}
	return true, err
}

// sendAny sends a response of any kind.
func (ws *watchStream) sendAny(ctx context.Context, r watchsvc.Response, tag watchTag) error {
	if r.Unread != nil {
		return ws.sendUnread(ctx, r, tag)
	}
	if len(r.Events) > 0 {
		ws.sent++
	}
	if len(r.Events) == 0 || ws.sent%watchSendSampling == 1 {
		defer ws.s.metrics.watchSends.observe(time.Now(), len(r.Events))
	}
	return ws.sendOrPostpone(ctx, r, tag)
}

var errWatcherDropped = errors.New("the watcher was canceled or paused")

// sendOrPostpone sends a response, unless waiting for its previous values would hold up other watchers.
func (ws *watchStream) sendOrPostpone(ctx context.Context, r watchsvc.Response, tag watchTag) error {
	if tag.prevKV {
		err := ws.sendParts(ws.out.Brief(ctx), r, tag, true)
		unreachable, ok := errors.AsType[*watchsvc.UnreachableError](err)
		if !ok {
			return err
		}
		if ws.memory.release(); ws.out.Postpone(&r, unreachable) {
			return nil
		}
	}
	return ws.sendParts(ctx, r, tag, true)
}

// sendParts sends a response, in parts if its previous values exceed the memory budget. last is false if the
// response ends within a revision.
func (ws *watchStream) sendParts(ctx context.Context, r watchsvc.Response, tag watchTag, last bool) error {
	if n := len(r.Events); n > 0 {
		if err := ws.access.admit(ctx, r.Events[n-1].Kv.ModRevision, ws.leaderless); err != nil {
			return err
		}
		err := ws.revoker.admit(ctx, tag.watched, r.Events)
		if err != nil {
			return err
		}
	}
	wr, err := ws.response(ctx, &r, tag)
	if err == nil && last && len(r.Events) > 0 {
		tag.watched.next = r.Revision + 1
	}
	switch {
	case err == nil && tag.fragment:
		wr.Fragment, ws.fragmented = !last, !last
		return sendFragments(wr, ws.s.cfg.MaxRequestBytes+grpcOverheadBytes, ws.sendResponse)
	case err == nil:
		return ws.sendResponse(wr)
	case !errors.Is(err, watchsvc.ErrRevisionTooLarge):
		return err
	}
	ws.memory.release()
	at := revisionBoundary(r.Events)
	whole := at > 0
	if !whole && !tag.fragment {
		ws.out.Drop(&r)
		return errWatcherDropped
	}
	if !whole {
		if at = len(r.Events) / 2; at == 0 {
			return err
		}
	}
	ctx = ws.grpc.Context() // not brief: a response that is partly sent cannot be postponed
	first := r
	first.Events, r.Events = r.Events[:at], r.Events[at:]
	if whole {
		first.Revision = mvcc.Revision(first.Events[at-1].Kv.ModRevision) // W7
	}
	if err := ws.sendParts(ctx, first, tag, whole); err != nil {
		return err
	}
	return ws.sendParts(ctx, r, tag, last)
}

// revisionBoundary returns an index near the middle at which a revision begins, or 0 if all events share one.
func revisionBoundary(events []*mvccpb.Event) (at int) {
	for i := 1; i < len(events) && at < len(events)/2; i++ {
		if events[i].Kv.ModRevision != events[i-1].Kv.ModRevision {
			at = i
		}
	}
	return at
}

// sendUnread sends a large revision in fragments as it is read.
func (ws *watchStream) sendUnread(ctx context.Context, r watchsvc.Response, tag watchTag) error {
	err := r.Unread.Read(ctx, func(events []*mvccpb.Event, last bool) error {
		select {
		case <-ws.s.stopping:
			return watchsvc.ErrClosed
		default:
		}
		r.Events = events
		return ws.sendParts(ctx, r, tag, last)
	})
	if errors.Is(err, watchsvc.ErrCompactedMidway) {
		return status.Error(codes.Unavailable, err.Error()) // the client resumes, and learns of the compaction
	}
	return err
}

// response returns a new message each time: a stats handler may read it after Send has returned.
func (ws *watchStream) response(ctx context.Context, r *watchsvc.Response, tag watchTag) (*pb.WatchResponse, error) {
	both := new(struct {
		message pb.WatchResponse
		header  pb.ResponseHeader
	})
	wr := &both.message
	wr.Header, wr.WatchId, wr.Events = &both.header, r.ID, r.Events
	wr.Created, wr.Canceled, wr.CompactRevision = r.Created, r.Canceled, int64(r.Compacted)
	wr.Header.Revision = int64(r.Revision)
	ws.s.header.fill(wr.Header)
	if r.Refused != nil {
		wr.CancelReason = r.Refused.Error()
		if errors.Is(r.Refused, watchsvc.ErrNotHere) {
			// As etcd words what only gRPC has a code for.
			wr.CancelReason = status.Error(codes.Unimplemented, wr.CancelReason).Error()
		}
	}
	var err error
	if tag.prevKV {
		wr.Events, err = ws.withPrevious(ctx, r)
	}
	return wr, err
}

// withPrevious returns a response's events with their previous values. It does not modify the
// events, which other watchers share.
func (ws *watchStream) withPrevious(ctx context.Context, r *watchsvc.Response) ([]*mvccpb.Event, error) {
	events := r.Events
	var lookups []watchsvc.Lookup
	var places []int // of the lookups in events
	for i := range events {
		if l, ok := r.TakeLookup(i); ok {
			lookups = append(lookups, l)
			places = append(places, i)
		}
	}
	if len(lookups) == 0 {
		return events, nil
	}
	if err := ws.lookUp(ctx, lookups); err != nil {
		return nil, err
	}
	events = slices.Clone(events)
	for i, place := range places {
		if e, v := events[place], &lookups[i].Version; lookups[i].Found {
			events[place] = &mvccpb.Event{Type: e.Type, Kv: e.Kv, PrevKv: &mvccpb.KeyValue{
				Key: v.Key, Value: v.Value, Lease: v.Lease,
				CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version,
			}}
		}
	}
	return events, nil
}

// sendFragments sends a response in parts that stay below a size, as far as single events do; all
// but the last are marked.
func sendFragments(wr *pb.WatchResponse, bytesMax int, send func(*pb.WatchResponse) error) error {
	if len(wr.Events) < 2 || proto.Size(wr) < bytesMax {
		return send(wr)
	}
	base := proto.Size(&pb.WatchResponse{Header: wr.Header, WatchId: wr.WatchId, Fragment: true})
	for rest := wr.Events; len(rest) > 0; {
		size, n := base, 0
		for n < len(rest) {
			body := proto.Size(rest[n])
			size += body + 1 + protowire.SizeVarint(uint64(body))
			if n > 0 && size >= bytesMax {
				break
			}
			n++
		}
		part := &pb.WatchResponse{Header: wr.Header, WatchId: wr.WatchId, Events: rest[:n:n]}
		rest = rest[n:]
		part.Fragment = len(rest) > 0 || wr.Fragment
		if err := send(part); err != nil {
			return err
		}
	}
	return nil
}
