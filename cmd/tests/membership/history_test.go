package membership

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// event is a version of a key. A deletion has version 0.
type event struct {
	key, value   string
	rev, version int64
}

func eventOf(kv *mvccpb.KeyValue) event {
	return event{string(kv.Key), string(kv.Value), kv.ModRevision, kv.Version}
}

// history is what the clients of a load observed. Every key was put once, with itself as the value,
// so the stored keys determine the only correct sequence of events.
type history struct {
	base    int64
	acked   map[string]int64
	stored  []event
	watched map[string][]event // a watcher whose member left has only a prefix
}

func (h *history) check() error {
	want := slices.SortedFunc(slices.Values(h.stored), func(a, b event) int {
		return cmp.Or(cmp.Compare(a.rev, b.rev), cmp.Compare(a.key, b.key))
	})
	revs, last := map[string]int64{}, h.base
	for _, e := range want {
		if e.version != 1 || e.value != e.key {
			return fmt.Errorf("a write was repeated or corrupted: %+v", e)
		}
		if e.rev > last+1 {
			return fmt.Errorf("no key has revision %d", last+1)
		}
		revs[e.key], last = e.rev, e.rev
	}
	for key, rev := range h.acked {
		if revs[key] != rev {
			return fmt.Errorf("%s was acknowledged at revision %d and is stored at %d", key, rev, revs[key])
		}
	}
	for name, events := range h.watched {
		for i, e := range events {
			if i == len(want) {
				return fmt.Errorf("%s received an extra event %+v", name, e)
			}
			if e != want[i] {
				return fmt.Errorf("%s received %+v, want %+v", name, e, want[i])
			}
		}
	}
	return nil
}

func TestCheckFindsFaults(t *testing.T) {
	a, b, c := event{"a", "a", 2, 1}, event{"b", "b", 3, 1}, event{"c", "c", 4, 1}
	for name, plant := range map[string]func(*history){
		"none":             func(*history) {},
		"lost write":       func(h *history) { h.stored = []event{a, b} },
		"lost revision":    func(h *history) { h.stored = []event{a, c} },
		"repeated write":   func(h *history) { h.stored[1].version = 2 },
		"changed revision": func(h *history) { h.acked["a"] = 3 },
		"lost event":       func(h *history) { h.watched["w"] = []event{a, c} },
		"repeated event":   func(h *history) { h.watched["w"] = []event{a, b, b, c} },
		"expired key":      func(h *history) { h.watched["w"] = []event{a, b, c, {key: "a", rev: 5}} },
	} {
		h := history{base: 1, acked: map[string]int64{"a": 2, "c": 4}, stored: []event{a, b, c}, watched: map[string][]event{"w": {a}}}
		plant(&h)
		if err := h.check(); (err == nil) != (name == "none") {
			t.Errorf("fault %q: %v", name, err)
		}
	}
}
