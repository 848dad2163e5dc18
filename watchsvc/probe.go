package watchsvc

import (
	"context"
	"errors"
	"slices"
	"time"

	"braid/mvcc"
)

// A replica can count as alive and yet be silent. A stream's sender therefore makes brief reads, which give up after
// one timeout. The group is then parked while another goroutine waits for the replicas. If the probe succeeds and the
// brief read fails again, the replicas are only slow, and the sender waits for them.

// UnreachableError is how a History fails a brief read that it would otherwise retry.
type UnreachableError struct {
	Err error
	// Probe repeats the read with the usual patience and discards the result. Any goroutine may call it.
	Probe func(ctx context.Context) error
}

func (e *UnreachableError) Error() string { return e.Err.Error() }
func (e *UnreachableError) Unwrap() error { return e.Err }

type briefKey struct{}

// Brief returns a context for reads that may fail with an UnreachableError. A hub made by New runs no probes, so
// its reads are never brief.
func (s *Stream) Brief(ctx context.Context) context.Context {
	if !s.hub.background {
		return ctx
	}
	return context.WithValue(ctx, briefKey{}, true)
}

// IsBrief reports whether a read should wait for at most one timeout.
func IsBrief(ctx context.Context) bool { return ctx.Value(briefKey{}) != nil }

// Postpone takes back the events that Next just returned, whose previous values are unreachable. None of them may
// have been sent. The watcher gets them and its later events again after a probe. Postpone does nothing and returns
// false if the caller should wait instead: the stream has no other group, or a probe has already succeeded.
func (s *Stream) Postpone(r *Response, cause *UnreachableError) bool {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	w, first := s.watchers[r.ID], mvcc.Revision(r.Events[0].Kv.ModRevision)
	if w != nil && w.group != nil && (w.probed == first || !s.watchesBeyond(w.group)) {
		return false
	}
	if s.rewind(r.ID, first) != nil {
		s.startProbe(w.group, cause)
	}
	return true
}

// errMustWait says that a brief read failed and parking would not help.
var errMustWait = errors.New("the read must wait")

// parkSilent parks a group after a brief read of its history has failed.
func (s *Stream) parkSilent(c *catchup, g *group, cause *UnreachableError) error {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if !s.watchesBeyond(g) || slices.ContainsFunc(c.members, func(w *watcher) bool { return w.probed == w.next }) {
		return errMustWait
	}
	s.startProbe(g, cause)
	return nil
}

// startProbe parks a group until a probe has ended. Called with Hub.mu held.
func (s *Stream) startProbe(g *group, cause *UnreachableError) {
	if s.over || s.probing[g] != nil {
		return
	}
	if s.probing == nil {
		s.probing = map[*group]context.CancelFunc{}
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.probing[g] = cancel
	s.probes.Go(func() {
		defer cancel()
		answered := false
		select {
		case <-time.After(parkFor):
			answered = cause.Probe(ctx) == nil // the sender's next read meets any error that lasts
		case <-ctx.Done():
		}
		s.hub.mu.Lock()
		defer s.hub.mu.Unlock()
		for w := range s.lateIn(g) {
			if answered {
				w.probed = w.next
			}
		}
		delete(s.probing, g)
		signal(s.ready)
	})
}
