//go:build linux

package testcluster

import (
	"errors"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestChecksFindFaults(t *testing.T) {
	type history struct {
		writes  []write
		stored  []*mvccpb.KeyValue
		watched []Event
		loss    *Loss
	}
	a, b, c, d := Event{"a", "a", 2, 1}, Event{"b", "b", 3, 1}, Event{"c", "c", 3, 1}, Event{"d", "d", 4, 1}
	losesA := &Loss{Loses: func(key string, _ int64) bool { return key == "a" }}
	for name, plant := range map[string]func(*history){
		"none":                func(*history) {},
		"permitted":           func(h *history) { h.stored, h.watched, h.loss = h.stored[1:], nil, losesA },
		"lost write":          func(h *history) { h.stored = h.stored[:3] },
		"lost revision":       func(h *history) { h.stored = slices.Delete(h.stored, 1, 3) },
		"half a transaction":  func(h *history) { h.stored = slices.Delete(h.stored, 1, 2) },
		"repeated write":      func(h *history) { h.stored[1].Version = 2 },
		"changed revision":    func(h *history) { h.writes[0].rev = 3 },
		"lost lease":          func(h *history) { h.writes[0].lease = 7 },
		"unreported loss":     func(h *history) { h.stored, h.watched, h.loss = h.stored[1:3], nil, losesA },
		"reported but stored": func(h *history) { h.loss = losesA },
		"lost event":          func(h *history) { h.watched = []Event{a, c} },
		"repeated event":      func(h *history) { h.watched = []Event{a, b, b, c} },
		"expired key":         func(h *history) { h.watched = []Event{a, b, c, d, {Key: "a", Rev: 5}} },
	} {
		h := history{writes: []write{{keys: []string{"a"}, rev: 2}, {keys: []string{"b", "c"}}, {keys: []string{"d"}, rev: 4}}, watched: []Event{a}}
		for _, e := range []Event{a, b, c, d} {
			h.stored = append(h.stored, &mvccpb.KeyValue{Key: []byte(e.Key), Value: []byte(e.Value), ModRevision: e.Rev, Version: e.Version})
		}
		plant(&h)
		events, eventsErr := expectedEvents(1, h.stored, h.loss)
		_, _, writesErr := checkWrites(h.writes, h.stored, h.loss)
		if err := errors.Join(eventsErr, writesErr, checkPrefix(h.watched, events)); (err == nil) != (name == "none" || name == "permitted") {
			t.Errorf("fault %q: %v", name, err)
		}
	}
}
