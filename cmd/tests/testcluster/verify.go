//go:build linux

package testcluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Loss is what a recovery has reported as lost. It permits just that, and gaps between the revisions.
type Loss struct {
	// Loses reports whether a write is lost.
	Loses func(key string, rev int64) bool
	// Damages reports whether a span has lost writes. Its watches must be compacted at CompactRevision.
	Damages         func(Span) bool
	CompactRevision int64
}

// Verify compares acknowledgements, events and leases with the keys that are stored since Base. It needs stopped
// writers, and returns the number of acknowledged keys that are lost. Without a loss, it permits none.
func (l *Load) Verify(client *clientv3.Client, stored []*mvccpb.KeyValue, loss *Loss) (lost int) {
	t := l.t
	t.Helper()
	var writes []write
	for _, w := range l.Writers {
		writes = append(writes, w.writes...)
	}
	events, eventsErr := expectedEvents(l.Base, stored, loss)
	attached, lost, writesErr := checkWrites(writes, stored, loss)
	if err := errors.Join(eventsErr, writesErr); err != nil {
		t.Fatalf("reading from %s: %v", client.Endpoints(), err)
	}
	for _, id := range l.Leases {
		resp := Value(client.TimeToLive(l.bounds.Context(t), id, clientv3.WithAttachedKeys()))(t)
		ended := resp.GrantedTTL == 0 || resp.TTL < 0 && loss == nil && !l.MayBeRetired.Load()
		if ended || len(resp.Keys) != attached[id] {
			t.Errorf("lease %x has the TTL %d and %d keys, want %d", id, resp.TTL, len(resp.Keys), attached[id])
		}
	}
	for _, w := range l.Watchers {
		if loss != nil && loss.Damages(w.Span) {
			w.CheckCompacted(loss.CompactRevision)
		} else {
			w.CheckEvents(slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return !w.Span.Contains(e.Key) }))
		}
	}
	t.Logf("verified %d keys, %d watches and %d leases on %s; %d acknowledged keys are lost", len(stored), len(l.Watchers), len(l.Leases), client.Endpoints(), lost)
	return lost
}

// expectedEvents returns the history that the stored keys imply.
func expectedEvents(base int64, stored []*mvccpb.KeyValue, loss *Loss) (events []Event, err error) {
	for _, kv := range stored {
		events = append(events, eventOf(kv))
	}
	slices.SortFunc(events, func(a, b Event) int { return cmp.Or(cmp.Compare(a.Rev, b.Rev), cmp.Compare(a.Key, b.Key)) })
	last := base
	for _, e := range events {
		if e.Version != 1 || e.Value != e.Key {
			return nil, fmt.Errorf("a write was repeated or corrupted: %v", e)
		}
		if loss == nil && e.Rev > last+1 {
			return nil, fmt.Errorf("no key has revision %d", last+1)
		}
		last = e.Rev
	}
	return events, nil
}

// checkWrites returns the number of keys that each lease must have, and of acknowledged keys that are lost as permitted.
func checkWrites(writes []write, stored []*mvccpb.KeyValue, loss *Loss) (attached map[clientv3.LeaseID]int, lost int, err error) {
	byKey := map[string]*mvccpb.KeyValue{}
	for _, kv := range stored {
		byKey[string(kv.Key)] = kv
	}
	attached = map[clientv3.LeaseID]int{}
	for _, x := range writes {
		rev := x.rev
		for _, key := range x.keys { // a write that failed may have happened, but not in part
			rev = cmp.Or(rev, byKey[key].GetModRevision())
		}
		for _, key := range x.keys {
			switch kv, reported := byKey[key], loss != nil && loss.Loses(key, rev); {
			case rev == 0:
			case kv == nil && reported:
				if x.rev != 0 {
					lost++
				}
			case kv == nil || kv.ModRevision != rev || kv.Lease != int64(x.lease) || reported:
				return nil, 0, fmt.Errorf("%q was written at revision %d (acknowledged: %t) and is stored as %v", key, rev, x.rev != 0, kv)
			default:
				attached[x.lease]++
			}
		}
	}
	return attached, lost, nil
}
