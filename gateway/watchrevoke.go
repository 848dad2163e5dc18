package gateway

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/watchsvc"
)

// deniedGrace is how long a denied watch waits for its permission to return. Tools change a role by a revoke and a
// grant, and most clients give up a watch that is refused in between.
const deniedGrace = 5 * time.Second

// errWatchesRevoked makes clients create their watches again, which refuses those that are denied.
var errWatchesRevoked = status.Error(codes.Unavailable, "braid: permission denied after a change of users or roles; resume the watch")

// watchedRange is a watch, as far as its permission is concerned.
type watchedRange struct {
	key, end []byte
	checked  *auth.View // a view that is no newer than the one that permitted it
	// proxied says that it has the options with which etcd's gRPC proxy creates all watches.
	proxied bool

	// The sender owns the rest.
	id   int64
	next mvcc.Revision // the first revision that was not sent
}

// watchRevoker pauses the watches of a stream whose user may no longer read their keys, and ends them unless the
// permission returns. Only the stream's sender uses it, apart from permit.
type watchRevoker struct {
	ws *watchStream
	// user is remembered, because a watch outlives its token.
	user    atomic.Pointer[auth.User]
	view    *auth.View // permits all of watches but the denied ones
	watches map[int64]*watchedRange
	denied  map[int64]time.Time // when each paused watch ends
	// graceOver fires no later than the first time in denied.
	graceOver <-chan time.Time
}

func newWatchRevoker(ws *watchStream) *watchRevoker {
	r := &watchRevoker{ws: ws, view: ws.s.cfg.Auth.Latest(), watches: map[int64]*watchedRange{}, denied: map[int64]time.Time{}}
	r.user.Store(&auth.User{})
	return r
}

// permit is the check of a new watch.
func (r *watchRevoker) permit(a asks, w *watchedRange) error {
	err := a.read(w.key, w.end)
	if err != nil {
		return err
	}
	return r.identify(a)
}

func (r *watchRevoker) identify(a asks) error {
	if user := a.view.User(a.info); a.view.Has(user) {
		r.user.Store(&user)
	}
	return nil
}

// outdated returns a channel that is closed when refresh is due.
func (r *watchRevoker) outdated() <-chan struct{} {
	return r.view.Replaced()
}

// created takes a watch whose created response has been sent.
func (r *watchRevoker) created(ctx context.Context, resp *watchsvc.Response, w *watchedRange) {
	w.id = resp.ID
	if w.next == 0 {
		w.next = resp.Revision + 1
	}
	r.watches[w.id] = w
	checked := w.checked
	w.checked = nil // an old view holds all users and roles
	switch latest := r.ws.s.cfg.Auth.Latest(); {
	case checked == r.view:
	case latest != r.view:
		r.refresh(ctx, latest)
	default:
		r.check(ctx, map[int64]*watchedRange{w.id: w})
	}
}

// canceled forgets a watch whose cancellation is being sent.
func (r *watchRevoker) canceled(id int64) {
	delete(r.watches, id)
	delete(r.denied, id)
}

// admit returns nil if a watch may get some events, and errWatcherDropped if it has been paused before them.
func (r *watchRevoker) admit(ctx context.Context, w *watchedRange, events []*mvccpb.Event) (err error) {
	last := mvcc.Revision(events[len(events)-1].Kv.ModRevision)
	view := r.ws.s.cfg.Auth.Covering(last)
	if view == nil {
		view, err = r.awaitView(ctx, last)
	}
	if err != nil {
		return err
	}
	if view != r.view {
		r.refresh(ctx, view)
	}
	switch _, denied := r.denied[w.id]; {
	case !denied:
		return nil
	case r.ws.fragmented:
		return errWatchesRevoked // only the end of the stream makes the client drop the earlier fragments
	}
	r.ws.out.Pause(w.id, mvcc.Revision(events[0].Kv.ModRevision))
	return errWatcherDropped
}

// awaitView waits for the settings that were in force at a revision, unless the stream must end first.
func (r *watchRevoker) awaitView(ctx context.Context, rev mvcc.Revision) (*auth.View, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	leaderless := r.ws.leaderless
	go func() {
		select {
		case <-ctx.Done():
		case <-leaderless:
			cancel(rpctypes.ErrGRPCNoLeader)
		case <-r.ws.s.stopping:
			cancel(rpctypes.ErrGRPCStopped)
		}
	}()
	view, err := r.ws.s.cfg.Auth.AwaitCovering(ctx, rev)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return view, err
}

// refresh checks all watches against a newer view.
func (r *watchRevoker) refresh(ctx context.Context, view *auth.View) {
	r.view = view
	r.check(ctx, r.watches)
}

// check pauses the watches that have lost their permission, and resumes those that have it again.
func (r *watchRevoker) check(ctx context.Context, watches map[int64]*watchedRange) {
	if len(watches) == 0 || !r.view.IsAuthEnabled() && len(r.denied) == 0 {
		return
	}
	if !r.view.Has(*r.user.Load()) {
		// The stream may be older than authentication, and have a certificate. If the check fails, it has no user.
		_ = r.ws.s.check(ctx, r.identify)
	}
	user, end := *r.user.Load(), time.Now().Add(deniedGrace)
	for id, w := range watches {
		_, paused := r.denied[id]
		switch permitted := r.view.MayRead(user, w.key, w.end); {
		case permitted && paused:
			delete(r.denied, id)
			r.ws.out.Resume(id)
		case !permitted && !paused:
			r.denied[id] = end
			r.ws.out.Pause(id, mvcc.Latest)
		}
	}
	if r.graceOver == nil && len(r.denied) > 0 {
		r.graceOver = time.After(deniedGrace)
	}
}

// expire ends the watches whose permission has not returned in time. An error ends the stream.
func (r *watchRevoker) expire(ctx context.Context) error {
	r.graceOver = nil
	wait := deniedGrace
	for id, end := range r.denied {
		switch w, left := r.watches[id], time.Until(end); {
		case left > 0:
			wait = min(wait, left)
		case needsCancellation(ctx, w):
			r.canceled(id)
			r.ws.out.Revoke(id, rpctypes.ErrGRPCPermissionDenied, w.next)
		default:
			return errWatchesRevoked
		}
	}
	if len(r.denied) > 0 {
		r.graceOver = time.After(wait)
	}
	return nil
}

// needsCancellation reports whether the end of the stream would leave the client with a silent watch. Others must not
// get a cancellation: python-etcd3 ignores it, and clientv3 hides its reason and can panic.
//
// etcd's gRPC proxy passes on nothing but a cancellation that names a compaction. It puts all its clients' watches on a
// stream of the first one's user, and the others thus learn that they must watch again. npm's etcd3 resumes its watches
// one after the other, and stops at the first that is refused.
func needsCancellation(ctx context.Context, w *watchedRange) bool {
	agent := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), " ")
	// The proxy replaces the interceptor with which clientv3 sends its version.
	isClientv3 := len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
	mayBeProxy := w.proxied && !isClientv3 && strings.HasPrefix(agent, "grpc-go/")
	return mayBeProxy || strings.Contains(agent, "grpc-node-js/")
}
