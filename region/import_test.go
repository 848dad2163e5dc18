package region

import (
	"errors"
	"reflect"
	"testing"

	"braid/mvcc"
	"braid/region/regionpb"
)

func importOf(base mvcc.Revision, count uint64, versions ...mvcc.Version) *regionpb.Import {
	m := &regionpb.Import{Base: base, Count: count}
	for _, v := range versions {
		m.Versions = append(m.Versions, regionpb.ImportedVersion{Version: v})
	}
	return m
}

func created(key string, rev mvcc.Revision) mvcc.Version {
	return mvcc.Version{Key: []byte(key), Mod: rev, Create: rev, Version: 1, Value: []byte("v")}
}

func TestImport(t *testing.T) {
	var events []mvcc.Revision
	resets, order := 0, &ownOrder{}
	a := newHost(1, testDesc, func(c *Config) {
		c.Orderer, c.Meta, c.Limits.CommandBytesMax = order, order, 1<<10
		c.Observer.Swept = func(*Position) { resets++ }
		c.Observer.Events = func(list []mvcc.Version, _ mvcc.Revision) {
			for _, v := range list {
				events = append(events, v.Mod)
			}
		}
	})
	b := newHost(2, testDesc, func(c *Config) { o := &ownOrder{}; c.Orderer, c.Meta = o, o })
	a.lead(6)
	a.commit(11)
	run := func(imports ...*regionpb.Import) (results []error) {
		for _, m := range imports {
			a.r.Write(&Write{Import: m, Reply: reply(&results)})
		}
		for range imports {
			a.work()
			a.commit(a.log.LastIndex())
		}
		return results
	}
	expect := func(what string, results []error, revision mvcc.Revision, want ...error) {
		t.Helper()
		if a.fatal != nil || len(results) != len(want) || a.r.Applied().Revision != revision {
			t.Fatalf("%s: results %v at revision %d, %v", what, results, a.r.Applied().Revision, a.fatal)
		}
		for i := range want {
			if !errors.Is(results[i], want[i]) {
				t.Fatalf("%s: results %v, want %v", what, results, want)
			}
		}
		if n, err := a.store.Count(mvcc.Span{}, mvcc.Latest); err != nil || a.store.LiveKeys() != n {
			t.Fatalf("%s: %d keys counted, %d are alive, %v", what, a.store.LiveKeys(), n, err)
		}
	}

	sparse := importOf(1, 99, mvcc.Version{Key: []byte("k"), Mod: 40, Sub: 3, Create: 7, Version: 5, Value: []byte("old")})
	sparse.Sparse = true
	expect("sparse", run(sparse), 100, nil)
	if len(events) > 0 || resets != 1 {
		t.Fatalf("a sparse import gave events %v and %d resets", events, resets)
	}
	next := importOf(100, 2, created("l", 101), created("m", 102))
	expect("repeated while in flight", run(next, next), 102, nil, ErrImportMisplaced)
	if !reflect.DeepEqual(events, []mvcc.Revision{101, 102}) {
		t.Fatalf("events %v", events)
	}
	expect("ahead", run(importOf(103, 1, created("n", 104))), 102, ErrImportMisplaced)
	expect("beyond its revisions", run(importOf(102, 1, created("n", 104))), 102, ErrImportInvalid)
	expect("in the past", run(importOf(102, 1, created("n", 102))), 102, ErrImportInvalid)
	large := importOf(102, 1, created("n", 103))
	large.Versions[0].Value = make([]byte, 2<<10)
	expect("large", run(large), 102, regionpb.ErrorOf(regionpb.TooLarge))

	if n, err := a.r.reader.counts.Count(a.store, a.r.reader.gcThreshold, testDesc.Span, 102); n != 3 || err != nil {
		t.Fatalf("%d keys, %v", n, err)
	}
	twice := importOf(102, 1, created("k", 103)) // deleted and created in one revision
	twice.Versions[0].WasLive = true
	expect("changed twice", run(twice), 103, nil)
	if n, err := a.r.reader.counts.Count(a.store, a.r.reader.gcThreshold, testDesc.Span, 103); n != 3 || err != nil {
		t.Fatalf("%d keys after one was deleted and created again, %v", n, err)
	}

	b.copyFrom(a, a.log.LastIndex())
	b.commit(a.log.LastIndex())
	if x, y := dump(a.store), dump(b.store); x != y || b.fatal != nil {
		t.Fatalf("%v\n%s\n%s", b.fatal, x, y)
	}

	var results []error
	a.r.Write(&Write{Import: importOf(103, 1, created("n", 104)), Reply: reply(&results)})
	a.work()
	order.fence++
	a.commit(a.log.LastIndex())
	expect("ordered after a fence", results, 103, regionpb.ErrorOf(regionpb.VoidByFence))
	expect("sent under an old fence", run(importOf(103, 1, created("n", 104))), 103, regionpb.ErrorOf(regionpb.FenceRaised))

	results = nil
	a.r.Write(&Write{Import: &regionpb.Import{Base: 103, Count: 1 << 40, Sparse: true}, Fence: order.fence, Reply: reply(&results)})
	a.work()
	a.commit(a.log.LastIndex())
	expect("far more revisions than events", results, 103+1<<40, nil)
}
