//go:build linux

package locks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	lockNames     = []string{"/lock/a", "/lock/b"}
	electionNames = []string{"/vote/a", "/vote/b"}
	// patiences are how long a call may wait: less than a write takes, less than a turn in the queue, and longer than a token lasts.
	patiences = []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, 500 * time.Millisecond, 4 * time.Second}
)

const (
	// shortTTL is the shortest that members grant, in seconds. Nobody renews such a lease.
	shortTTL = 2
	// holdMax bounds how long a caller keeps what it was granted.
	holdMax = 100 * time.Millisecond
)

// session is the use of one lease. Its fields belong to model.mu.
type session struct {
	claim
	calls    []sentCall
	finished bool
	// leaseLost is set before anything may end the lease, which was alive through the revision leaseKeptThrough.
	leaseLost        bool
	leaseKeptThrough int64
}

// sentCall is a Lock or Campaign call that a member may have received.
type sentCall struct {
	member int
	kills  int // of that member before the call
}

// caller is one client. It uses one lease after another.
type caller struct {
	*model
	rng *rand.Rand
}

func (c *caller) oneIn(n int) bool { return c.rng.IntN(n) == 0 }

func (c *caller) upTo(d time.Duration) time.Duration { return time.Duration(c.rng.Int64N(int64(d))) }

func (c *caller) newSession() (*session, error) {
	s := &session{claim: claim{service: lock, name: lockNames[c.rng.IntN(len(lockNames))]}}
	if c.oneIn(2) {
		s.service, s.name = election, electionNames[c.rng.IntN(len(electionNames))]
	}
	ttl := int64(longTTL)
	if c.oneIn(12) {
		ttl, s.leaseLost = shortTTL, true
	}
	err := c.retry(func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
		s.lease = resp.GetID()
		return err
	})
	c.locked(func() { c.sessions[s.key()] = s })
	return s, err
}

// runSession acquires and releases with one lease, until the caller gives up or loses interest.
func (c *caller) runSession() (err error) {
	s, err := c.newSession()
	if err != nil {
		return err
	}
	if c.oneIn(6) {
		revoked, delay := make(chan error, 1), c.upTo(2*holdMax)
		go func() {
			err := proc.Wait(c.T.Context(), delay)
			if err == nil {
				err = c.revoke(s)
			}
			revoked <- err
		}()
		defer func() { err = errors.Join(err, <-revoked) }()
	}
	defer c.locked(func() { s.finished = true })
	for again := true; again; again = again && c.oneIn(3) {
		grants := c.acquire(s)
		if len(grants) == 0 {
			continue
		}
		// A repeated Unlock may be delayed, and would then delete the key of the next call.
		if again, err = c.holdAndRelease(s, grants); err != nil {
			return err
		}
	}
	return nil
}

// acquire makes one call, or two that overlap. It returns their grants once both have returned.
func (c *caller) acquire(s *session) (grants []grant) {
	calls := 1
	if c.oneIn(3) {
		calls = 2
	}
	var wg sync.WaitGroup
	for i := range calls {
		member, delay := c.rng.IntN(len(c.conns)), time.Duration(i)*c.upTo(holdMax/4)
		patience := c.upTo(patiences[c.rng.IntN(len(patiences))])
		wg.Go(func() {
			if proc.Wait(c.T.Context(), delay) != nil {
				return
			}
			if g, ok := c.call(s, member, patience); ok {
				c.locked(func() { grants = append(grants, g) })
			}
		})
	}
	wg.Wait()
	return grants
}

func (c *caller) call(s *session, member int, patience time.Duration) (g grant, ok bool) {
	ctx, cancel := context.WithCancel(c.T.Context())
	defer cancel()
	timer := time.AfterFunc(bounds.Attempt, cancel)
	defer timer.Stop()
	ctx, err := c.logIn(ctx, member)
	if err != nil {
		c.count("failed logins")
		return grant{}, false
	}
	timer.Reset(patience)
	c.locked(func() { s.calls = append(s.calls, sentCall{member, c.kills[member]}) })
	g, err = s.acquire(ctx, c.conns[member])
	if err == nil {
		c.count(granted)
		return g, true
	}
	c.count(status.Code(err).String())
	text := status.Convert(err).Message()
	c.locked(func() {
		if !s.leaseLost && (strings.Contains(text, "session is expired") || strings.Contains(text, "election: not leader")) {
			c.T.Errorf("%s %s: the awaited key was deleted while its lease lived: %v", s.service, s.key(), err)
		}
	})
	return grant{}, false
}

// holdAndRelease reports whether it needed only one call to release.
func (c *caller) holdAndRelease(s *session, grants []grant) (once bool, err error) {
	g := grants[0]
	if err := proc.Wait(c.T.Context(), c.upTo(holdMax)); err != nil {
		return false, err
	}
	if g.leader != nil {
		for range c.rng.IntN(3) {
			c.proclaim(s, g)
		}
	}
	heldThrough, err := c.revision()
	if err != nil {
		return false, err
	}
	attempts, released := 0, int64(0)
	err = c.retry(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		attempts++
		released, err = g.release(ctx, conn)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("releasing %s: %w", g.key, err)
	}
	c.expect(string(s.service)+" "+s.key(), func(h history) error {
		if s.leaseLost {
			heldThrough = min(heldThrough, s.leaseKeptThrough)
		}
		var errs []error
		for _, g := range grants {
			errs = append(errs, h.checkGrant(s.claim, g, heldThrough))
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
		return h.checkRelease(s.claim, g, released)
	})
	return attempts == 1, nil
}

func (c *caller) proclaim(s *session, g grant) {
	member, value := c.rng.IntN(len(c.conns)), fmt.Append(nil, c.rng.Int64())
	var resp *v3electionpb.ProclaimResponse
	ctx, cancel := context.WithTimeout(c.T.Context(), bounds.Attempt)
	defer cancel()
	ctx, err := c.logIn(ctx, member)
	if err == nil {
		resp, err = v3electionpb.NewElectionClient(c.conns[member]).Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: g.leader, Value: value})
	}
	if err != nil {
		c.count("failed proclamations") // checkGrant finds a lost key
		return
	}
	c.count(proclaimed)
	rev := resp.Header.Revision
	written := &mvccpb.KeyValue{Key: g.leader.Key, Value: value, CreateRevision: g.leader.Rev, ModRevision: rev}
	c.expect("Proclaim "+g.key, func(h history) error { return h.checkLeader(s.name, written, rev) })
}

// observe follows an election at a member until ctx ends, and passes on each leader's key.
func (m *model) observe(ctx context.Context, member int, name string, seen func(key string)) {
	for proc.Wait(ctx, bounds.Interval) == nil {
		if err := m.observeOnce(ctx, member, name, seen); ctx.Err() == nil {
			m.count("Observe ended: " + status.Code(err).String())
		}
	}
}

func (m *model) observeOnce(ctx context.Context, member int, name string, seen func(key string)) error {
	ctx, err := m.logIn(ctx, member)
	if err != nil {
		return err
	}
	stream, err := v3electionpb.NewElectionClient(m.conns[member]).Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte(name)})
	if err != nil {
		return err
	}
	for last := int64(0); ; {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		if resp.Header.Revision <= last {
			m.T.Errorf("Observe %s: revision %d after %d", name, resp.Header.Revision, last)
		}
		last = resp.Header.Revision
		m.count(observed)
		m.expect("Observe "+name, func(h history) error { return h.checkLeader(name, resp.Kv, resp.Header.Revision) })
		seen(string(resp.Kv.Key))
	}
}

// revoke ends a session's lease.
func (m *model) revoke(s *session) error {
	rev, err := m.revision()
	if err != nil {
		return err
	}
	m.locked(func() {
		if !s.leaseLost {
			s.leaseLost, s.leaseKeptThrough = true, rev
		}
	})
	return m.retry(func(ctx context.Context, conn *grpc.ClientConn) error {
		err := tc.ErrOf(pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: s.lease}))
		if strings.Contains(status.Convert(err).Message(), "lease not found") {
			return nil
		}
		return err
	})
}

// mayStrand returns why the contract allows the key of a finished session to stay, or "".
func (m *model) mayStrand(s *session) (reason string, err error) {
	var calls []sentCall
	var kills []int
	m.locked(func() { calls, kills = s.calls, slices.Clone(m.kills) })
	if len(calls) > 1 {
		return "shared by several calls", nil
	}
	call := calls[0]
	if kills[call.member] > call.kills {
		return "its member was killed", nil
	}
	records, err := m.audited(call.member, s.claim)
	for _, r := range records {
		switch {
		case r.ends(s.claim) && r.Error == "":
			return "the grant crossed the cancellation", nil
		case r.has("put", s.key()) && r.Uncertain && strings.HasPrefix(r.Error, "etcdserver: request timed out"):
			return "its write had an unknown outcome", nil
		}
	}
	return "", err
}
