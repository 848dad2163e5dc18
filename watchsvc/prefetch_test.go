package watchsvc

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"braid/mvcc"
)

// overwrites is a region with one key, which every revision writes. A previous value begins with its revision.
type overwrites struct {
	History
	quietSource
	valueBytes int
	onLocal    func(*Lookup) bool // false refuses the read

	hub    *Hub
	feed   *Feed
	stream *Stream
	next   mvcc.Revision // to be received

	through, local, serial atomic.Int64
}

func (o *overwrites) CompleteThrough() mvcc.Revision          { return mvcc.Revision(o.through.Load()) }
func (o *overwrites) Led() bool                               { return true }
func (o *overwrites) Reachable(mvcc.Span, mvcc.Revision) bool { return true }

func (o *overwrites) version(at mvcc.Revision) mvcc.Version {
	value := make([]byte, max(o.valueBytes, 8))
	binary.BigEndian.PutUint64(value, uint64(at))
	return mvcc.Version{Key: []byte("k"), Value: value, Create: 1, Mod: at, Version: int64(at)}
}

func (o *overwrites) GetAll(_ context.Context, lookups []Lookup) error {
	o.serial.Add(int64(len(lookups)))
	for i := range lookups {
		lookups[i].Version, lookups[i].Found = o.version(lookups[i].At), true
	}
	return nil
}

func (o *overwrites) GetLocal(l *Lookup) bool {
	o.local.Add(1)
	l.Version, l.Found = o.version(l.At), true
	return o.onLocal == nil || o.onLocal(l)
}

// start returns once a watcher has a backlog of so many small events.
func (o *overwrites) start(t *testing.T, opts Options, req Request, events int) {
	opts.History, opts.Prefetchers = o, 4
	o.hub, o.next = NewHub(opts), 2
	o.through.Store(1)
	o.feed, o.stream = o.hub.Attach(mvcc.Span{}, 1, o), o.hub.NewStream()
	t.Cleanup(func() {
		o.stream.Close()
		o.hub.Close()
		if left := o.hub.queued.Load(); left != 0 {
			t.Errorf("%d bytes stay charged", left)
		}
	})
	if err := o.stream.Watch(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	if r, _, err := o.stream.Next(t.Context()); !r.Created {
		t.Fatal(r, err)
	}
	for rev := o.next; rev < o.next+mvcc.Revision(events); rev++ {
		o.feed.Events([]mvcc.Version{{Key: []byte("k"), Create: 1, Mod: rev, Version: int64(rev)}}, rev)
		o.through.Store(int64(rev))
	}
	o.hub.pump()
}

// receive checks the order and previous values of events through a revision, and returns how many had none.
func (o *overwrites) receive(t *testing.T, through mvcc.Revision) (missing int) {
	t.Helper()
	for o.next <= through {
		r, ok, err := o.stream.Next(t.Context())
		if !ok {
			t.Fatalf("waiting for revision %d: %v", o.next, err)
		}
		lookups := make([]Lookup, len(r.Events))
		for i := range lookups {
			lookups[i], _ = r.TakeLookup(i)
		}
		if err := o.hub.Lookup(t.Context(), lookups); err != nil {
			t.Fatal(err)
		}
		for i, l := range lookups {
			if !l.Found {
				missing++
			} else if prev := mvcc.Revision(binary.BigEndian.Uint64(l.Version.Value)); prev != o.next-1 {
				t.Fatalf("revision %d has the previous value of %d", o.next, prev)
			}
			if got := mvcc.Revision(r.Events[i].Kv.ModRevision); got != o.next {
				t.Fatalf("got revision %d, want %d", got, o.next)
			}
			o.next++
		}
	}
	return missing
}

func TestPrefetchReadsEachValueOnce(t *testing.T) {
	odd := func(l *Lookup) bool { return l.At%2 == 1 }
	for name, tc := range map[string]struct {
		events        int
		prevKV        bool
		onLocal       func(*Lookup) bool
		local, serial int64
	}{
		"a lone event":           {1, true, nil, 0, 1},
		"queued events":          {100, true, nil, 100, 0},
		"a watcher that is late": {1000, true, nil, 1000, 0},
		"some values are remote": {1000, true, odd, 1000, 500},
		"no prev_kv":             {100, false, nil, 0, 100},
	} {
		t.Run(name, func(t *testing.T) {
			o := &overwrites{onLocal: tc.onLocal}
			o.start(t, Options{}, Request{PrevKV: tc.prevKV}, tc.events)
			missing := o.receive(t, o.CompleteThrough())
			if missing > 0 || o.local.Load() != tc.local || o.serial.Load() != tc.serial {
				t.Errorf("%d missing, %d prefetched, %d read serially", missing, o.local.Load(), o.serial.Load())
			}
		})
	}
}

func TestPrefetchIsParallel(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var running atomic.Int64
	o := &overwrites{onLocal: func(*Lookup) bool {
		if running.Add(1) == 4 {
			cancel()
		}
		<-ctx.Done()
		return true
	}}
	o.start(t, Options{}, Request{PrevKV: true}, 100)
	if o.receive(t, 101); ctx.Err() != context.Canceled {
		t.Error("four reads never ran at once")
	}
}

func TestPrefetchedValuesObeyALaterCompaction(t *testing.T) {
	o := &overwrites{}
	o.start(t, Options{}, Request{PrevKV: true}, 100)
	o.receive(t, 2)
	o.hub.Compacted(50)
	if missing := o.receive(t, 101); missing != 48 || o.serial.Load() > 0 {
		t.Errorf("%d previous values are missing, want those of revisions 3 to 50; %d serial reads", missing, o.serial.Load())
	}
}

func TestPrefetchedValuesCountAsQueued(t *testing.T) {
	const limit, valueBytes = 1 << 20, 100 << 10
	o := &overwrites{valueBytes: valueBytes}
	o.start(t, Options{QueueBytesMax: limit}, Request{PrevKV: true}, 100)
	o.receive(t, 2)
	held := 0
	for _, r := range o.stream.queue[o.stream.head:] {
		for _, l := range r.prefetched {
			held += len(l.Version.Value)
		}
	}
	if queued := int(o.hub.queued.Load()); held == 0 || queued < held || queued > limit {
		t.Errorf("%d bytes of values are held, and %d charged", held, queued)
	}
	if missing := o.receive(t, 101); missing > 0 || o.hub.queued.Load() != 0 {
		t.Errorf("%d previous values are missing, and %d bytes stay charged", missing, o.hub.queued.Load())
	}
}

func TestCloseDuringPrefetch(t *testing.T) {
	o := &overwrites{}
	var once sync.Once
	o.onLocal = func(*Lookup) bool { once.Do(o.stream.Close); return true }
	o.start(t, Options{}, Request{PrevKV: true}, 100)
	if r, ok, err := o.stream.Next(t.Context()); ok || err != nil {
		t.Errorf("a closed stream returned %v, %v", r, err)
	}
}

func TestAPartOfAResponseGetsItsOwnValues(t *testing.T) {
	o := &overwrites{}
	o.start(t, Options{QueueMax: 1}, Request{PrevKV: true}, 200)
	o.receive(t, 2)
	r, _, err := o.stream.Next(t.Context())
	if err != nil || len(r.prefetched) != 199 {
		t.Fatal(len(r.prefetched), err)
	}
	r.Events = r.Events[50:]
	if l, _ := r.TakeLookup(0); int64(l.At) != r.Events[0].Kv.ModRevision-1 || l.read {
		t.Errorf("got %v for %v", l, r.Events[0])
	}
}
