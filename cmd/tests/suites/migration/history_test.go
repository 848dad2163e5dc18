package migration

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// change is a write, as a writer or a watcher saw it.
type change struct {
	key      string
	revision int64 // 0 if a delete's response has none
	deleted  bool
}

// event is a change that the store's watch delivered.
type event struct {
	change
	version int64
	at      time.Time
}

// history is what a watch on all keys delivered, in order.
type history []event

// checkContiguous requires each revision of first..last once. Every revision has an event, so this finds any gap.
func (h history) checkContiguous(first, last int64) error {
	revision, keys := first-1, map[string]bool{}
	for _, e := range h {
		switch {
		case e.revision == revision+1:
			revision++
			clear(keys)
		case e.revision != revision || revision < first:
			return fmt.Errorf("revision %d follows %d", e.revision, revision)
		case keys[e.key]:
			return fmt.Errorf("%s is repeated in revision %d", e.key, revision)
		}
		keys[e.key] = true
	}
	if revision < last {
		return fmt.Errorf("the events end at revision %d, before %d", revision, last)
	}
	return nil
}

// checkAcknowledged requires an event for each write.
func (h history) checkAcknowledged(writes []change) error {
	seen := map[change]bool{}
	for _, e := range h {
		seen[e.change] = true
		seen[change{key: e.key, deleted: e.deleted}] = true
	}
	lost := slices.DeleteFunc(slices.Clone(writes), func(w change) bool { return seen[w] })
	if len(lost) > 0 {
		return fmt.Errorf("%d acknowledged writes have no event, first %+v", len(lost), lost[0])
	}
	return nil
}

// checkStored requires the history to lead to the stored keys and versions. A watch may have delivered, from etcd, a
// write that Braid lacks; only this comparison finds that.
func (h history) checkStored(revision int64, stored map[string]event) error {
	last := map[string]event{}
	for _, e := range h {
		if e.revision > revision {
			break
		}
		if before, ok := last[e.key]; ok && !e.deleted && e.version != before.version+1 {
			return fmt.Errorf("%s: version %d follows %d at revision %d", e.key, e.version, before.version, e.revision)
		}
		last[e.key] = e
	}
	for _, key := range slices.Sorted(maps.Keys(last)) {
		want := last[key]
		if got, ok := stored[key]; ok == want.deleted || ok && (got.revision != want.revision || got.version != want.version) {
			return fmt.Errorf("the last event is %+v, but the store has %+v", want.change, got.change)
		}
	}
	return nil
}

// checkWatch requires that a watch on a prefix delivered exactly the history's changes below it.
func (h history) checkWatch(prefix string, got history) error {
	n := 0
	for _, e := range h {
		if !strings.HasPrefix(e.key, prefix) {
			continue
		}
		if n == len(got) {
			return fmt.Errorf("the watch ends before %+v", e.change)
		}
		if got[n].change != e.change {
			return fmt.Errorf("event %d is %+v, want %+v", n, got[n].change, e.change)
		}
		n++
	}
	if n < len(got) {
		return fmt.Errorf("surplus event %+v", got[n].change)
	}
	return nil
}

// lifetime is a leased key that must exist until a time.
type lifetime struct {
	key         string
	from, until time.Time
}

var errNotExpired = errors.New("has not expired")

// checkExpiry requires each key to be deleted after its lifetime, and returns the longest delay.
func (h history) checkExpiry(lifetimes []lifetime) (late time.Duration, err error) {
	deleted := map[string]time.Time{}
	for _, e := range h {
		if e.deleted {
			deleted[e.key] = e.at
		}
	}
	for _, l := range lifetimes {
		switch at, ok := deleted[l.key]; {
		case !ok:
			err = fmt.Errorf("%s %w", l.key, errNotExpired)
		case at.Before(l.until):
			return 0, fmt.Errorf("%s expired %v early", l.key, l.until.Sub(at))
		default:
			late = max(late, at.Sub(l.until))
		}
	}
	return late, err
}

func TestChecksFindPlantedFaults(t *testing.T) {
	now := time.Now()
	a1, b1, a2, b2 := change{"a", 2, false}, change{"b", 2, false}, change{"a", 3, false}, change{"b", 4, true}
	h := history{{a1, 1, now}, {b1, 1, now}, {a2, 2, now}, {b2, 0, now}}
	expiry := func(key string, until time.Time) error {
		_, err := h.checkExpiry([]lifetime{{key: key, until: until}})
		return err
	}
	tc.Must(t, errors.Join(
		h.checkContiguous(2, 4), h.checkAcknowledged([]change{a1, a2, {key: "b", deleted: true}}),
		h.checkStored(4, map[string]event{"a": h[2]}), h.checkWatch("a", history{h[0], h[2]}), expiry("b", now)))
	for fault, err := range map[string]error{
		"late start":        h.checkContiguous(1, 4),
		"early start":       h.checkContiguous(3, 4),
		"early end":         h.checkContiguous(2, 5),
		"gap":               history{h[0], h[3]}.checkContiguous(2, 4),
		"repeat":            history{h[0], h[1], h[0]}.checkContiguous(2, 2),
		"step back":         history{h[0], h[2], h[1]}.checkContiguous(2, 3),
		"lost put":          h.checkAcknowledged([]change{{"b", 3, false}}),
		"lost delete":       h.checkAcknowledged([]change{{key: "a", deleted: true}}),
		"missing key":       h.checkStored(4, nil),
		"stale key":         h.checkStored(4, map[string]event{"a": h[0]}),
		"revived key":       h.checkStored(4, map[string]event{"a": h[2], "b": h[1]}),
		"overwritten loss":  history{h[0], {a2, 1, now}}.checkStored(3, map[string]event{"a": {a2, 1, now}}),
		"watch with a gap":  h.checkWatch("a", h[2:3]),
		"watch ends early":  h.checkWatch("a", h[:1]),
		"watch repeats":     h.checkWatch("a", history{h[0], h[2], h[2]}),
		"early expiry":      expiry("b", now.Add(time.Millisecond)),
		"lease that stayed": expiry("a", now),
	} {
		if err == nil {
			t.Errorf("%s was not found", fault)
		}
	}
}
