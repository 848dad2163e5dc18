package watchsvc

import (
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// batchingBacklog is the number of responses that etcd queues for a stream before its watchers fall behind.
const batchingBacklog = 128

// batching decides whether a stream's responses may hold several revisions. Some clients read only the first event of a
// response, so a watcher that keeps up gets one revision in each, as from etcd. But a response costs several times what
// a small event does, so a stream with a backlog gets whole entries until it has caught up. Stream.mu guards it.
type batching struct {
	on      bool
	backlog int // the sum of Response.revisions in the queue
	// credit is the responses that dividing entries has added since the queue was empty. The queue has that many more
	// places, so that dividing puts no watcher behind.
	credit int
}

func (b *batching) queued(r *Response) {
	b.backlog += r.revisions
	b.on = b.on || b.backlog >= batchingBacklog
}

func (b *batching) removed(r *Response) { b.backlog -= r.revisions }

// take returns the next response from the entry at the head of the queue, and whether that is the whole entry.
func (b *batching) take(head *Response) (r Response, whole bool) {
	whole = b.on || head.revisions <= 1
	if whole {
		r = *head
	} else {
		r = head.cutFirstRevision()
		b.credit = min(b.credit+1, batchingBacklog)
	}
	b.removed(&r)
	return r, whole
}

// drained is called when the queue is empty. Watchers that are behind are still a backlog.
func (b *batching) drained(behind bool) { b.on, b.credit = b.on && behind, 0 }

// cutFirstRevision removes the first of a response's revisions, and returns it as a response of its own.
func (r *Response) cutFirstRevision() Response {
	first := *r
	first.Revision, first.revisions, first.bytes = mvcc.Revision(r.Events[0].Kv.ModRevision), 1, 0
	n := 0
	for ; mvcc.Revision(r.Events[n].Kv.ModRevision) == first.Revision; n++ {
		first.bytes += len(r.Events[n].Kv.Key) + len(r.Events[n].Kv.Value) + eventOverheadBytes
	}
	first.Events, r.Events = r.Events[:n:n], r.Events[n:]
	n = min(n, len(r.prefetched))
	first.prefetched, r.prefetched = r.prefetched[:n:n], r.prefetched[n:]
	r.revisions--
	r.bytes -= first.bytes
	return first
}

func countRevisions(events []*mvccpb.Event) (n int) {
	for i, e := range events {
		if i == 0 || e.Kv.ModRevision != events[i-1].Kv.ModRevision {
			n++
		}
	}
	return n
}
