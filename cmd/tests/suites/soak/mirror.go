package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// mirror rebuilds the cluster's keys from one watch on each node. The first watch to deliver a
// revision defines it, and the others must agree. Its memory is the live keys and one window of events.
type mirror struct {
	mu        sync.Mutex
	keys      map[string]*mvccpb.KeyValue
	base      int64
	revisions [][]*mvccpb.Event // from base+1 on, with previous values
	delivered [nodes]int64      // the last revision from each node
}

func newMirror(all *pb.RangeResponse) *mirror {
	m := &mirror{keys: map[string]*mvccpb.KeyValue{}, base: all.Header.Revision}
	for _, kv := range all.Kvs {
		m.keys[string(kv.Key)] = kv
	}
	for node := range nodes {
		m.delivered[node] = m.base
	}
	return m
}

// deliver takes the events of one watch response.
func (m *mirror) deliver(node int, events []*mvccpb.Event, prevKV bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(events) > 0 {
		rev := events[0].Kv.ModRevision
		if rev != m.delivered[node]+1 {
			return fmt.Errorf("revision %d follows %d", rev, m.delivered[node])
		}
		n := 1
		for n < len(events) && events[n].Kv.ModRevision == rev {
			n++
		}
		if rev > m.base+int64(len(m.revisions)) {
			m.applyLocked(events[:n])
		}
		want := m.revisions[rev-m.base-1]
		if !slices.EqualFunc(events[:n], want, func(a, b *mvccpb.Event) bool {
			return a.Type == b.Type && proto.Equal(a.Kv, b.Kv) && (!prevKV || proto.Equal(a.PrevKv, b.PrevKv))
		}) {
			return fmt.Errorf("revision %d is %.300s, want %.300s", rev, events[:n], want)
		}
		m.delivered[node], events = rev, events[n:]
	}
	return nil
}

func (m *mirror) applyLocked(events []*mvccpb.Event) {
	var complete []*mvccpb.Event
	for _, e := range events {
		key := string(e.Kv.Key)
		complete = append(complete, &mvccpb.Event{Type: e.Type, Kv: e.Kv, PrevKv: m.keys[key]})
		if m.keys[key] = e.Kv; e.Type == mvccpb.Event_DELETE {
			delete(m.keys, key)
		}
	}
	m.revisions = append(m.revisions, complete)
}

// trim forgets the events through rev, which every node must have delivered.
func (m *mirror) trim(rev int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.revisions, m.base = slices.Clone(m.revisions[rev-m.base:]), rev
}

func (m *mirror) positions() []int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.delivered[:])
}

func (m *mirror) revision() int64 { return slices.Max(m.positions()) }

// get returns those of the keys that exist, at one revision.
func (m *mirror) get(keys ...string) (found []*mvccpb.KeyValue) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range keys {
		if kv := m.keys[key]; kv != nil {
			found = append(found, kv)
		}
	}
	return found
}

// snapshot returns the newest revision, its keys, and the events since the last trim.
func (m *mirror) snapshot() (int64, map[string]*mvccpb.KeyValue, []*mvccpb.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.base + int64(len(m.revisions)), maps.Clone(m.keys), slices.Concat(m.revisions...)
}

func sameKeys(read []*mvccpb.KeyValue, watched map[string]*mvccpb.KeyValue) error {
	for _, kv := range read {
		if want := watched[string(kv.Key)]; !proto.Equal(kv, want) {
			return fmt.Errorf("read %.200s, but the watches show %.200s", kv, want)
		}
	}
	if len(read) != len(watched) {
		return fmt.Errorf("read %d keys, but the watches show %d", len(read), len(watched))
	}
	return nil
}

// watch feeds the mirror from one stream. A broken stream is no error: the next call resumes.
// The first node keeps its stream and the others replace theirs, to expose both kinds of leak.
func (s *soak) watch(ctx context.Context, node int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if node > 0 {
		defer time.AfterFunc(rand.N(s.window), cancel).Stop()
	}
	create := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: s.mirror.positions()[node] + 1, PrevKv: node%2 == 1}
	stream, err := pb.NewWatchClient(s.conns[node]).Watch(ctx)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	for err == nil {
		var resp *pb.WatchResponse
		if resp, err = stream.Recv(); resp.GetCanceled() {
			s.fail(fmt.Errorf("the watch on n%d was canceled after revision %d: %v", node+1, s.mirror.positions()[node], resp))
			break
		}
		if err := s.mirror.deliver(node, resp.GetEvents(), create.PrevKv); err != nil {
			return fmt.Errorf("watch on n%d: %w", node+1, err)
		}
	}
	return nil
}

func (s *soak) awaitWatchers(ctx context.Context, rev int64) error {
	if err := s.await(ctx, "the watches", func() bool { return slices.Min(s.mirror.positions()) >= rev }); err != nil {
		return fmt.Errorf("%w: they are at %v, want %d", err, s.mirror.positions(), rev)
	}
	return nil
}
