package gateway

import (
	"context"
	"strings"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/watchsvc"
)

// errWatchesRevoked makes clientv3 log in again and resume its watches. It then reports why each one is refused.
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

// watchRevoker cancels the watches of a stream whose user may no longer read their keys. Only the stream's sender uses
// it, apart from permit.
type watchRevoker struct {
	ws *watchStream
	// user is remembered, because a watch outlives its token.
	user    atomic.Pointer[auth.User]
	view    *auth.View // permits all of watches
	watches map[int64]*watchedRange
}

func newWatchRevoker(ws *watchStream) *watchRevoker {
	r := &watchRevoker{ws: ws, view: ws.s.cfg.Auth.Latest(), watches: map[int64]*watchedRange{}}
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
func (r *watchRevoker) created(ctx context.Context, resp *watchsvc.Response, w *watchedRange) error {
	w.id = resp.ID
	if w.next == 0 {
		w.next = resp.Revision + 1
	}
	r.watches[w.id] = w
	checked := w.checked
	w.checked = nil // an old view holds all users and roles
	if checked == r.view {
		return nil
	}
	if latest := r.ws.s.cfg.Auth.Latest(); latest != r.view {
		return r.refresh(ctx, latest)
	}
	return r.check(ctx, map[int64]*watchedRange{w.id: w})
}

// canceled forgets a watch whose cancellation is being sent.
func (r *watchRevoker) canceled(id int64) {
	delete(r.watches, id)
}

// admit returns nil if a watch may get its events through a revision, and errWatcherDropped if it has been canceled.
func (r *watchRevoker) admit(ctx context.Context, w *watchedRange, rev mvcc.Revision) (err error) {
	view := r.ws.s.cfg.Auth.Covering(rev)
	if view == nil {
		view, err = r.awaitView(ctx, rev)
	}
	if err == nil && view != r.view {
		err = r.refresh(ctx, view)
		if err == nil && r.watches[w.id] != w {
			err = errWatcherDropped
		}
	}
	return err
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

// refresh checks all watches against a newer view. An error ends the stream.
func (r *watchRevoker) refresh(ctx context.Context, view *auth.View) error {
	r.view = view
	return r.check(ctx, r.watches)
}

func (r *watchRevoker) check(ctx context.Context, watches map[int64]*watchedRange) error {
	if len(watches) == 0 || !r.view.IsAuthEnabled() {
		return nil
	}
	user := *r.user.Load()
	if !r.view.Has(user) {
		// The stream may be older than authentication, and have a certificate. If the check fails, it has no user.
		_ = r.ws.s.check(ctx, r.identify)
		user = *r.user.Load()
	}
	var denied []*watchedRange
	for _, w := range watches {
		if !r.view.MayRead(user, w.key, w.end) {
			denied = append(denied, w)
		}
	}
	if len(denied) == 0 {
		return nil
	}
	return r.revoke(ctx, denied, user)
}

// revoke tells the client in the way that it understands.
//
// clientv3 closes a canceled watch without the reason, so its stream ends instead if no watch would remain. etcd's gRPC
// proxy passes on only cancellations that name a compaction, and puts all its clients' watches on a stream of the first
// one's user. Its other clients thus learn that they must watch again.
func (r *watchRevoker) revoke(ctx context.Context, denied []*watchedRange, user auth.User) error {
	clientv3 := len(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)) > 0
	if clientv3 && len(denied) == len(r.watches) {
		if user != (auth.User{}) && !r.view.Has(user) {
			return rpctypes.ErrGRPCPermissionDenied
		}
		return errWatchesRevoked
	}
	// The proxy replaces the interceptor with which clientv3 sends its version.
	agent := metadata.ValueFromIncomingContext(ctx, "user-agent")
	mayBeProxy := !clientv3 && len(agent) > 0 && strings.HasPrefix(agent[0], "grpc-go/")
	for _, w := range denied {
		var compacted mvcc.Revision
		if mayBeProxy && w.proxied {
			compacted = w.next
		}
		delete(r.watches, w.id)
		r.ws.out.Revoke(w.id, rpctypes.ErrGRPCPermissionDenied, compacted)
	}
	return nil
}
