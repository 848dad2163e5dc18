package main

import (
	"flag"
	"io"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/tests/fault"
)

func TestCompareUsage(t *testing.T) {
	for _, tc := range []struct {
		name    string
		heapMiB func(window int) int
		leak    bool
	}{
		{"a cache that fills", func(w int) int { return min(10*w, 300) }, false},
		{"a sawtooth", func(w int) int { return w % 17 * 10 }, false},
		{"a late spike", func(w int) int { return w / 105 * 500 }, false},
		{"a leak", func(w int) int { return 1000 + w }, true},
		{"a leak under a sawtooth", func(w int) int { return w + w%8*4 }, true},
	} {
		samples := make([]sample, 110)
		for w := range samples {
			samples[w].nodes[1][0] = float64(tc.heapMiB(w))
		}
		if grown := compareUsage(io.Discard, samples); (len(grown) > 0) != tc.leak {
			t.Errorf("%s: reported growth of %q", tc.name, grown)
		}
	}
}

func TestOptions(t *testing.T) {
	parse := func(line string) (options, error) {
		return parseOptions(flag.NewFlagSet("soak", flag.ContinueOnError), strings.Fields(line))
	}
	for line, want := range map[string][]fault.Kind{"": soakFaults, "-rounds 1": roundFaults, "-rounds 1 -power-cuts -fault writes": {fault.PowerCutWrites}} {
		if o, err := parse(line); err != nil || !slices.Equal(o.faults, want) {
			t.Errorf("%q gave the faults %q and %v", line, o.faults, err)
		}
	}
	for _, line := range []string{"-power-cuts", "-rounds 0", "-rounds 1 -duration 1m", "-rounds 1 -fault partition", "-plant weed", "-rounds 1 -etcd -braid x"} {
		if _, err := parse(line); err == nil {
			t.Errorf("%q was accepted", line)
		}
	}
}

func TestMirror(t *testing.T) {
	put := func(key string, rev int64, prev *mvccpb.KeyValue) *mvccpb.Event {
		return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: rev}, PrevKv: prev}
	}
	a2, b2 := put("a", 2, nil), put("b", 2, nil)
	a3 := put("a", 3, a2.Kv)
	var m *mirror
	for name, wrong := range map[string][]*mvccpb.Event{
		"gap":              {a3},
		"repeat":           {a2, b2, a3, a2, b2},
		"partial revision": {a2, a3},
		"other order":      {b2, a2},
		"no prev_kv":       {a2, b2, put("a", 3, nil)},
	} {
		m = newMirror(&pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 1}})
		if err := m.deliver(0, []*mvccpb.Event{a2, b2, a3}, true); err != nil {
			t.Fatal(err)
		}
		if m.deliver(1, wrong, true) == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	_, keys, _ := m.snapshot()
	if err := sameKeys([]*mvccpb.KeyValue{a3.Kv, b2.Kv}, keys); err != nil {
		t.Error(err)
	}
	if sameKeys([]*mvccpb.KeyValue{a2.Kv, b2.Kv}, keys) == nil || sameKeys([]*mvccpb.KeyValue{a3.Kv}, keys) == nil {
		t.Error("a stale or missing key was accepted")
	}
}
