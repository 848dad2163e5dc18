package node

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/metadata"
)

// refusalDwell is how long a cause outlasts the application's calls. A busy machine then tests less, but does not fail.
const refusalDwell = time.Second

// TestRefusals provokes each refusal under clientv3's watch, session, mutex and election. All of them must work once
// the cause has gone.
func TestRefusals(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	var rows sync.WaitGroup // they mostly wait, so they ignore -parallel
	for name, row := range refusalRows {
		rows.Go(func() { t.Run(name, row.run) })
	}
	rows.Wait()
}

func (row refusalRow) run(t *testing.T) {
	f := newRefusalFixture(t, row)
	defer f.relieve()
	ctx := within(t)
	watch := f.client.Watch(ctx, appWatched, clientv3.WithPrefix())
	holder, waiter, latecomer, successor := f.newContender(), f.newContender(), f.newContender(), f.newContender()
	f.noError(holder.mutex.Lock(ctx))
	f.noError(holder.election.Campaign(ctx, ""))
	waiter.takeTurns(ctx)
	f.eventually("the waiter watches the holder's keys", func() bool { return f.scrapeValue(watchersSeries) == 3 })

	row.provoke(f)
	lateWatch := make(chan clientv3.WatchChan, 1)
	go func() {
		ownStream := metadata.AppendToOutgoingContext(ctx, "stream", "late")
		lateWatch <- f.client.Watch(ownStream, appWatched, clientv3.WithPrefix(), clientv3.WithRev(1))
	}()
	latecomer.takeTurns(ctx)
	go func() { holder.turns <- turnResult{release: holder.mutex.Unlock(ctx)} }()
	go func() { holder.turns <- turnResult{release: holder.election.Resign(ctx)} }()
	if row.queues {
		time.Sleep(f.n.requestTimeout() * 3 / 4) // Z1
	}
	time.Sleep(refusalDwell)
	f.relieve()

	var settling sync.WaitGroup
	for _, c := range []*contender{holder, waiter, latecomer} {
		settling.Go(func() { c.settle(t, row.exception != "") })
	}
	settling.Wait()
	// A key that was left behind would block these, because its session lives.
	f.noError(successor.mutex.TryLock(ctx))
	f.noError(successor.election.Campaign(ctx, ""))
	f.checkSession(successor.session)
	last, err := f.client.Put(ctx, appWatched+"last", "")
	f.noError(err)
	early := f.revisionsUntil(watch, last.Header.Revision)
	late := f.revisionsUntil(awaitValue(t, "the late watch", lateWatch), last.Header.Revision)
	if !slices.Equal(early, late) {
		t.Errorf("the watches got the revisions %v and %v", early, late)
	}
}

// contender is a session that wants the mutex and the leadership.
type contender struct {
	session  *concurrency.Session
	mutex    *concurrency.Mutex
	election *concurrency.Election
	turns    chan turnResult // gets one for each
}

type turnResult struct{ acquire, release error }

func (f *refusalFixture) newContender() *contender {
	// No lease expires during the test, which would hide a key that was left behind.
	s, err := concurrency.NewSession(f.client, concurrency.WithTTL(int(2*patience/time.Second)))
	f.noError(err)
	return &contender{s, concurrency.NewMutex(s, appMutex), concurrency.NewElection(s, appElection), make(chan turnResult, 2)}
}

// takeTurns acquires and releases both in the background, and repeats no call.
func (c *contender) takeTurns(ctx context.Context) {
	turn := func(acquire, release func(context.Context) error) {
		result := turnResult{acquire: acquire(ctx)}
		if result.acquire == nil {
			result.release = release(ctx)
		}
		c.turns <- result
	}
	go turn(c.mutex.Lock, c.mutex.Unlock)
	go turn(func(ctx context.Context) error { return c.election.Campaign(ctx, "") }, c.election.Resign)
}

// settle waits for both turns. An acquisition may be refused. Under an exception, it follows the manual's advice.
func (c *contender) settle(t *testing.T, exception bool) {
	closeSession := sync.OnceValue(c.session.Close)
	for range cap(c.turns) {
		result := <-c.turns
		if result.acquire == nil && result.release == nil {
			continue
		}
		t.Logf("acquisition: %v; release: %v", result.acquire, result.release)
		if exception {
			result.release = closeSession()
		}
		if result.release != nil {
			t.Errorf("failed to release: %v", result.release)
		}
	}
}

// checkSession requires that a session lives, and that the stream which all sessions of its client share renews leases.
func (f *refusalFixture) checkSession(s *concurrency.Session) {
	lease, err := f.client.Grant(within(f.t), int64(patience/time.Second))
	f.noError(err)
	renewals, err := f.client.KeepAlive(within(f.t), lease.ID)
	f.noError(err)
	if <-renewals == nil {
		f.t.Error("the client no longer renews leases")
	}
	if s.Ctx().Err() != nil {
		f.t.Error("the session has ended")
	}
}

func (f *refusalFixture) revisionsUntil(watch clientv3.WatchChan, last int64) (revisions []int64) {
	f.t.Helper()
	for !slices.Contains(revisions, last) {
		resp, open := <-watch
		if !open || resp.Err() != nil {
			f.t.Fatalf("the watch has ended: %v", resp.Err())
		}
		for _, e := range resp.Events {
			revisions = append(revisions, e.Kv.ModRevision)
		}
	}
	return revisions
}

func TestRefusalsCoverTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/operations/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	_, limits, _ := strings.Cut(string(page), "\n## Size\n")
	limits, exceptions, _ := strings.Cut(limits, "\n## Watches, sessions and locks\n")
	covered := append([]string{"Subject"}, unprovokedLimits...)
	for name, row := range refusalRows {
		covered = append(covered, row.subject)
		if !strings.Contains(limits, row.subject) || !strings.Contains(exceptions, row.exception) {
			t.Errorf("%s: the manual lacks the limit %q or the exception %q", name, row.subject, row.exception)
		}
	}
	// A limit is a table's row, or a paragraph that begins in bold.
	for _, m := range regexp.MustCompile(`(?m)^(?:\| |\*\*)(.+?)(?: \||\.?\*\*)`).FindAllStringSubmatch(limits, -1) {
		if !slices.Contains(covered, m[1]) {
			t.Errorf("the limit %q has no row in refusalRows", m[1])
		}
	}
}
