package large

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// loadInterval is the pause of each writer and reader of the load.
const loadInterval = 200 * time.Millisecond

// The load writes behind these volumes. The middle one is next to the first volume that is deleted.
var loadVolumes = []int64{0, firstDoomed - 1, firstDoomed + doomedMax}

// checkedLoad is the light load of one stage.
type checkedLoad struct {
	*tc.Load
	client  *clientv3.Client // of all founders
	excuses []excuse
}

// excuse permits the failure of requests that began in a period. If writer is set, it permits only that one's.
type excuse struct {
	from, to time.Time
	writer   *tc.Writer
}

func (e excuse) covers(f tc.Failure) bool {
	return !f.Began.Before(e.from) && f.Began.Before(e.to) && (e.writer == nil || e.writer == f.Writer)
}

// excused reports whether a request was permitted to fail as it did.
func (l *checkedLoad) excused(f tc.Failure) bool {
	_, wrong := f.Err.(wrongResult)
	return !wrong && slices.ContainsFunc(l.excuses, func(e excuse) bool { return e.covers(f) })
}

// startLoad replaces the keys of the previous stage's load. The founders serve it, since none of them is ever lost.
func (s *stage) startLoad() {
	founders := s.founders()
	l := &checkedLoad{Load: s.c.NewLoad(), client: s.c.Dial(founders...)}
	var prefixes []string
	for _, v := range loadVolumes {
		prefix := s.loadPrefix(v)
		prefixes = append(prefixes, prefix)
		s.await("deleting the last load", func(ctx context.Context) error {
			resp, err := l.client.Delete(ctx, prefix, clientv3.WithPrefix())
			if err == nil {
				l.Base = resp.Header.Revision
			}
			return err
		})
	}
	start := func(prefixes ...string) {
		lease := tc.Value(l.client.Grant(s.ctx, tc.LeaseTTL))(s.t).ID
		l.KeepAlive(l.client, lease)
		l.Start(&tc.Writer{Client: l.client, Prefixes: prefixes, Interval: loadInterval, Timeout: defaultTimeout, Leases: []clientv3.LeaseID{lease}, LeaseEvery: 4})
	}
	for i, prefix := range prefixes {
		span := tc.Span{Start: prefix, End: clientv3.GetPrefixRangeEnd(prefix)}
		l.Watchers = append(l.Watchers, s.c.Watch(founders[i%len(founders)], span, l.Base+1))
		start(prefix)
	}
	start(prefixes[0], prefixes[len(prefixes)-1]) // across regions

	m := s.model // a copy, since the stage may change it
	l.Repeat(loadInterval, defaultTimeout, func(ctx context.Context) error {
		i := rand.Int64N(m.volume(0).to)
		if aged, _ := changed(i / blockKeys); i == aged { // ageing may not have reached it
			return nil
		}
		return m.checkGet(ctx, l.client, i)
	})
	s.load = l
	s.awaitLoad()
}

// awaitLoad waits until all writers and watchers make progress, and returns a revision that the watchers have passed.
func (s *stage) awaitLoad() int64 {
	s.doing("waiting for the load")
	rev := s.load.AwaitWrites("of the load", 1, s.load.Writers)
	for _, w := range s.load.Watchers {
		w.Await(rev)
	}
	return rev
}

// excusing runs work, which kills a node or sweeps a region. Requests may fail until the load has recovered.
func (s *stage) excusing(writer *tc.Writer, work func()) {
	from := time.Now().Add(-defaultTimeout)
	work()
	s.awaitLoad()
	s.load.excuses = append(s.load.excuses, excuse{from, time.Now(), writer})
}

// loadKeys returns the keys of the load at a revision. 0 is the current one.
func (s *stage) loadKeys(rev int64) (kvs []*mvccpb.KeyValue) {
	for _, v := range loadVolumes {
		resp := tc.Value(s.get(s.ctx, s.load.client, s.loadPrefix(v), clientv3.WithPrefix(), clientv3.WithRev(rev)))(s.t)
		kvs = append(kvs, resp.Kvs...)
	}
	return kvs
}

// keysAt returns the number of all keys at a revision of this stage.
func (s *stage) keysAt(rev int64) int64 { return s.count(s.all()) + int64(len(s.loadKeys(rev))) }

func (s *stage) verifyLoad() {
	l := s.load
	s.awaitLoad()
	l.Stop()
	// This loss permits only gaps between the load's revisions, which the stage's own writes leave.
	gaps := &tc.Loss{Loses: func(string, int64) bool { return false }, Damages: func(tc.Span) bool { return false }}
	l.Verify(l.client, s.loadKeys(0), gaps)
	s.note("longest pause of a writer", l.TakePause().Seconds(), "s")

	var excused int
	var slow []tc.Failure
	for _, f := range l.Failures() {
		switch {
		case l.excused(f):
			excused++
		case tooSlow(f.Err):
			slow = append(slow, f)
		default:
			s.t.Errorf("a request of the load failed at %s: %v", f.Began.Format(time.TimeOnly), f.Err)
		}
	}
	if len(l.excuses) > 0 {
		s.note("failures during a kill or sweep", float64(excused), "requests")
	}
	if len(slow) > 0 {
		s.miss("%d requests of the load timed out or were refused, the first at %s with: %v", len(slow), slow[0].Began.Format(time.TimeOnly), slow[0].Err)
	}
}

// wrongResult is a response that contradicts the model. Nothing excuses it.
type wrongResult struct{ error }

func (m model) checkGet(ctx context.Context, client *clientv3.Client, i int64) error {
	resp, err := client.Get(ctx, m.key(i))
	if err != nil {
		return err
	}
	if _, err := m.check(interval{i, i + 1}, resp.Kvs, false); err != nil {
		return wrongResult{fmt.Errorf("get at revision %d: %w", resp.Header.Revision, err)}
	}
	return nil
}
