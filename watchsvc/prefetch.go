package watchsvc

import (
	"context"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// A previous value costs an engine read, several times the cost of sending its event. A stream with a backlog therefore
// reads those of its queued responses in parallel. The results count as bytes of the queue, and are only a cache:
// Hub.Lookup reads what is missing, and checks the compaction revision when the response is sent.

const (
	// PrefetchersMax bounds the default of Options.Prefetchers. With more, sending is what limits a stream.
	PrefetchersMax = 16
	// prefetchingStreams is how many streams can have all their goroutines at once. Further ones read serially.
	prefetchingStreams = 4
	// lookupsPerPrefetcher makes a goroutine worth its start.
	lookupsPerPrefetcher = 4
	// prefetchLookups ends a batch, whose first response waits for all of it.
	prefetchLookups = 256
	// prefetchEventsMax bounds the part of one response that is prefetched.
	prefetchEventsMax = 1024
	// prefetchValueBytes is the least that is reserved for a value. A deletion says nothing about its size.
	prefetchValueBytes = 4 << 10
)

// prefetchBatch is the lookups of the first responses of a queue.
type prefetchBatch struct {
	lookups   []*Lookup
	responses int
	reserved  int // bytes of the queue
}

// prefetchable returns the events whose previous values are still to be prefetched.
func (r *Response) prefetchable() []*mvccpb.Event {
	if !r.prefetchDue {
		return nil
	}
	return r.Events[:min(len(r.Events), prefetchEventsMax)]
}

// prefetch reads previous values for the head of the queue, unless that was tried. Only Next's goroutine removes
// responses, so those of the batch stay in place meanwhile.
func (s *Stream) prefetch(ctx context.Context) {
	if s.hub.prefetchers == nil {
		return
	}
	if b := s.beginPrefetch(); b.lookups != nil {
		s.hub.readParallel(ctx, b.lookups, b.reserved)
		s.endPrefetch(b)
	}
}

// beginPrefetch chooses a batch and reserves its memory. It leaves half of the queue's room to new events.
func (s *Stream) beginPrefetch() (b prefetchBatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	queue := s.queue[s.head:]
	if len(queue) == 0 || !queue[0].prefetchDue {
		return b
	}
	room, count := (s.hub.streamLimit(s.hub.o.QueueBytesMax)-s.bytes)/2, 0
	for ; b.responses < len(queue) && count < prefetchLookups && b.reserved < room; b.responses++ {
		r := &queue[b.responses]
		for _, e := range r.prefetchable() {
			if l, ok := lookupOf(e); ok {
				count++
				b.reserved += len(l.Key) + max(2*len(e.Kv.Value), prefetchValueBytes)
			}
		}
	}
	for i := range queue[:b.responses] {
		r := &queue[i]
		if events := r.prefetchable(); len(events) > 0 && count >= 2*lookupsPerPrefetcher {
			r.prefetched = make([]Lookup, len(events))
			for j, e := range events {
				if l, ok := lookupOf(e); ok {
					r.prefetched[j] = l
					b.lookups = append(b.lookups, &r.prefetched[j])
				}
			}
		}
		r.prefetchDue = false
	}
	if b.lookups != nil {
		b.reserved = min(b.reserved, room)
		s.addBytesLocked(b.reserved)
	}
	return b
}

// endPrefetch replaces the reservation by the size of what was read.
func (s *Stream) endPrefetch(b prefetchBatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	used := 0
	for i := range b.responses {
		r := &s.queue[s.head+i]
		for j := range r.prefetched {
			if l := &r.prefetched[j]; l.read {
				r.bytes += l.size()
				used += l.size()
			}
		}
	}
	s.addBytesLocked(used - b.reserved)
}

// readParallel reads lookups in about their order, until their results would exceed so many bytes.
func (h *Hub) readParallel(ctx context.Context, lookups []*Lookup, bytesMax int) {
	var next, bytes atomic.Int64
	var readers sync.WaitGroup
	for range min(h.o.Prefetchers, len(lookups)/lookupsPerPrefetcher) {
		if !h.prefetchers.TryAcquire(1) {
			break
		}
		readers.Go(func() {
			defer h.prefetchers.Release(1)
			for i := next.Add(1) - 1; i < int64(len(lookups)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				if !h.readAhead(lookups[i], &bytes, bytesMax) {
					return
				}
			}
		})
	}
	readers.Wait()
}

// readAhead keeps the result of a lookup if it fits, and reports whether there is room for more.
func (h *Hub) readAhead(l *Lookup, bytes *atomic.Int64, bytesMax int) bool {
	result := *l
	if !h.o.History.GetLocal(&result) {
		return true
	}
	if bytes.Add(int64(result.size())) > int64(bytesMax) {
		return false
	}
	result.read = true
	*l = result
	return true
}
