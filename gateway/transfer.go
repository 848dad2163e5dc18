package gateway

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"braid/internal/budget"
)

// A transfer is memory that stays charged until a client has received or sent a large message.
type transfer struct {
	all      *transfers
	traffic  *traffic
	pool     *budget.Pool // nil for a snapshot
	hold     *budget.Hold
	began    time.Time
	sent     int64        // by its connection, before it began
	size     int64        // of the message that it sends
	bytes    atomic.Int64 // of the hold, once it is slow
	overhead atomic.Int64 // bytes of the hold that are not sent
	ended    chan struct{}
}

// transfers is the set of a server's unfinished transfers.
type transfers struct {
	active  sync.Map // of *transfer
	evicted atomic.Uint64
	lingers atomic.Bool // the response of a closed connection is still charged
}

func (ts *transfers) start(tr *traffic, pool *budget.Pool, hold *budget.Hold) *transfer {
	t := &transfer{all: ts, traffic: tr, pool: pool, hold: hold, began: time.Now(), ended: make(chan struct{})}
	if tr.conn != nil {
		t.sent = tr.conn.sent.Load()
	}
	if tr.transfers.Add(1) == 1 {
		tr.progress()
	}
	ts.active.Store(t, nil)
	return t
}

// charge starts a transfer of memory that is already allocated.
func (s *Server) charge(tr *traffic, pool *budget.Pool, bytes int64) *transfer {
	return s.transfers.start(tr, pool, pool.HoldFor(s.pools.clientOf(tr.conn, pool), bytes))
}

func (ts *transfers) each(yield func(*transfer) bool) {
	ts.active.Range(func(t, _ any) bool { return yield(t.(*transfer)) })
}

// end may be called more than once.
func (t *transfer) end() {
	// The memory goes first. An eviction that no longer finds the transfer would otherwise see the pool still full,
	// and close another connection.
	t.hold.Release()
	if _, active := t.all.active.LoadAndDelete(t); active {
		t.traffic.transfers.Add(-1)
		close(t.ended)
	}
}

// delivered ends a transfer whose message has left the server's queue. A canceled one does so too, so the connection
// must have taken as many bytes, except for those in its write buffer.
func (t *transfer) delivered() {
	if c := t.traffic.conn; c != nil && c.sent.Load()-t.sent+chunkBytes >= t.size {
		t.hold.Delivered()
	}
	t.end()
}

// slowAfter is the age at which a transfer is slow, and how often transfers are looked at.
const slowAfter = 100 * time.Millisecond

// evictStalled tells the pools which transfers are slow, and closes the connections of stalled or late clients whose
// memory other calls need. gRPC has no way to drop the queued data of a single stream.
func (s *Server) evictStalled() {
	stallMax := s.stallMax()
	tick := time.NewTicker(max(min(stallMax/4, slowAfter), time.Millisecond))
	defer tick.Stop()
	for {
		select {
		case <-s.stopping:
			return
		case <-tick.C:
		}
		for name, pool := range s.pools.byName() {
			for t := range s.transfers.each {
				if t.pool != pool || t.traffic.conn == nil || time.Since(t.began) < min(slowAfter, stallMax) {
					continue
				}
				t.bytes.Store(t.hold.MarkSlow(s.late(t)))
				switch {
				case t.traffic.stalledFor() < stallMax || !pool.Exceeded(s.pools.clientOf(t.traffic.conn, pool)):
				case pool == s.pools.uploads: // it counts as stalled even while it arrives, so only other clients' need ends it
				case pool == s.pools.events && hasSpareMemory(pool.Stats()):
					// Applications leave watches unread, and renew leases on the same connection. Its other watches
					// get the share back.
					t.hold.Detach()
				default:
					s.evict(t, name)
				}
			}
			for s.makeRoom(pool, name, pool.Stats()) {
			}
		}
	}
}

// hasSpareMemory reports whether a pool is well below the half from which each client gets only one message at a time.
func hasSpareMemory(pool budget.Stats) bool { return pool.Used < pool.Capacity/3 }

// stallMax is less than requests wait for memory.
func (s *Server) stallMax() time.Duration { return s.cfg.RequestTimeout / 2 }

func (s *Server) evict(t *transfer, pool string) {
	if c, stalled := t.traffic.conn, t.traffic.stalledFor(); c.evict() {
		s.transfers.evicted.Add(1)
		s.cfg.Logger.Warn("closed a stalled client connection to free memory",
			zap.Stringer("remote-addr", c.RemoteAddr()), zap.String("pool", pool), zap.Duration("stalled", stalled))
	}
	_ = t.traffic.conn.Close() // for its transfers; the socket is closed already
}

// late reports whether a transfer's connection is over a second behind a link of 100 Mbit/s.
func (s *Server) late(t *transfer) bool {
	age, moved := time.Since(t.began), t.traffic.conn.sent.Load()-t.sent+t.traffic.upload
	if t.pool == s.pools.streams { // its reads may be slow, so only the current send counts
		age, moved = t.traffic.stalledFor(), 0
	}
	return float64(moved) < 100e6/8*(age-s.cfg.RequestTimeout/7).Seconds()
}

// endsWithin reports whether a download of some size will end within d, at its rate so far.
func endsWithin(d time.Duration, size, moved int64, age time.Duration) bool {
	return float64(size-moved)*age.Seconds() < float64(moved)*d.Seconds()
}

// makeRoom ends a stalled transfer or the largest late one, if it is needed, and reports whether it did. Unless that is
// urgent, late ones keep a third of the pool, and one stays: slow clients would otherwise end each other's forever.
func (s *Server) makeRoom(pool *budget.Pool, name string, need budget.Stats) bool {
	var victim *transfer
	late, keep := 0, need.Capacity/3
	for t := range s.transfers.each {
		switch stalled, bytes := t.traffic.stalledFor(), t.bytes.Load(); {
		case !need.Starved || t.pool != pool || t.traffic.conn == nil || stalled == 0:
		case stalled >= s.stallMax():
			s.evict(t, name)
			return true
		case !need.Urgent && pool == s.pools.responses && stalled < 5*slowAfter && endsWithin(s.stallMax(), bytes-t.overhead.Load(), t.traffic.conn.sent.Load()-t.sent, time.Since(t.began)):
			// The node's own link may be the slow one. Closing this download would only add its retry.
		case need.Blocked && s.late(t) && (pool != nil || time.Since(t.began) >= s.stallMax()): // a snapshot is costly to repeat
			if late, keep = late+1, keep-bytes; victim == nil || cmp.Or(cmp.Compare(bytes, victim.bytes.Load()), t.began.Compare(victim.began)) > 0 {
				victim = t
			}
		}
	}
	if victim == nil || !need.Urgent && (late == 1 || keep > 0 || pool == s.pools.responses && s.transfers.lingers.Load()) {
		return false
	}
	// A closed connection's messages stay on the heap for a moment, and the next huge one must not be built beside them.
	if bytes := victim.bytes.Load(); !need.Urgent && pool == s.pools.responses && bytes > need.Capacity/8 {
		lingering := pool.HoldFor(new(budget.Client), bytes)
		lingering.MarkSlow(false)
		s.transfers.lingers.Store(true)
		time.AfterFunc(5*slowAfter, func() { lingering.Release(); s.transfers.lingers.Store(false) })
	}
	s.evict(victim, name)
	return true
}

// snapshotPlaces bounds the snapshots that are being made, and the files of those and of downloads.
type snapshotPlaces struct {
	making       chan struct{}
	files, bytes atomic.Int64 // bytes is the size of the last file
}

// filesMax allows for slow downloads if their files leave the others ample space. Making a file takes twice its size.
func (p *snapshotPlaces) filesMax(space func() (uint64, error)) int64 {
	if space != nil { // making the file reports an error
		if free, err := space(); err != nil || free < uint64(2*snapshotsMax*p.bytes.Load()+512<<20) {
			return snapshotsMax
		}
	}
	return 2 * snapshotsMax
}

// beginSnapshot takes a place of each kind, and ends a late download if need be.
func (s *Server) beginSnapshot(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*s.cfg.RequestTimeout)
	defer cancel()
	p := &s.snapshots
	select {
	case p.making <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	for evicted := (time.Time{}); ctx.Err() == nil; time.Sleep(slowAfter) {
		if n := p.files.Load(); n < p.filesMax(s.cfg.SnapshotSpace) {
			if p.files.CompareAndSwap(n, n+1) {
				return true
			}
		} else if time.Since(evicted) > time.Second && s.makeRoom(nil, "snapshots", budget.Stats{Starved: true, Blocked: true}) {
			evicted = time.Now() // its file takes a while to remove
		}
	}
	<-p.making
	return false
}

// chunkBytes is the unit in which the progress of a transfer is observed.
const chunkBytes = 64 << 10

// sendBuffers has buffers of up to 2 MiB, by the logarithm of their capacity. gRPC's own pool would
// round every message above 32 KiB up to 1 MiB.
var sendBuffers [22]sync.Pool

// encodedMessage is a message that the codec passes through. SendMsg returns as soon as a message is
// queued, but gRPC returns each buffer to its pool once it is written, so the message acts as that pool.
type encodedMessage struct {
	mem.NopBufferPool
	transfer *transfer
	data     *[]byte
	recycle  *sync.Pool   // nil if data is too large to keep
	unsent   atomic.Int64 // chunks
}

// encode must directly follow the proto.Size that returned size.
func (t *transfer) encode(m proto.Message, size int) (*encodedMessage, error) {
	e := &encodedMessage{transfer: t}
	t.size = int64(size)
	if class := bits.Len(uint(size - 1)); class < len(sendBuffers) {
		e.recycle, size = &sendBuffers[class], 1<<class
		e.data, _ = e.recycle.Get().(*[]byte)
	}
	if e.data == nil {
		e.data = new(make([]byte, 0, size))
	}
	var err error
	if *e.data, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend((*e.data)[:0], m); err != nil {
		t.end()
		return nil, fmt.Errorf("gateway: failed to encode a response: %w", err)
	}
	t.hold.Resize(int64(size))
	t.traffic.progress()
	// gRPC drops buffers without freeing them if a send races with the end of its stream.
	runtime.AddCleanup(e, (*transfer).end, t)
	return e, nil
}

func (s *Server) send(t *transfer, stream grpc.ServerStream, m proto.Message, size int) error {
	defer s.charge(t.traffic, t.pool, int64(size)).end() // the caller keeps m while SendMsg blocks
	return s.sendCharged(t, stream, m, size)
}

// sendCharged is send for a message whose decoded form is charged already. A JSON stream stays charged until the
// message is written: it leaves the pipe at once, and the next would be admitted as if the client had received it.
func (s *Server) sendCharged(t *transfer, stream grpc.ServerStream, m proto.Message, size int) error {
	tr := t.traffic
	e, err := t.encode(m, size)
	if err != nil {
		return err
	}
	if tr.json == nil {
		return stream.SendMsg(e)
	}
	text := s.charge(tr, t.pool, 3*int64(size))
	defer text.end()
	tr.charged.Store(true)
	defer tr.charged.Store(false)
	select {
	case <-tr.written:
	default:
	}
	if err := stream.SendMsg(e); err != nil {
		return err
	}
	select {
	case <-tr.written:
		text.delivered()
		return nil
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
}

// buffers gives the remainder to the last chunk, because gRPC does not return tiny buffers.
func (e *encodedMessage) buffers() mem.BufferSlice {
	chunks := make(mem.BufferSlice, max(len(*e.data)/chunkBytes, 1))
	e.unsent.Store(int64(len(chunks)))
	for i := range chunks {
		chunk := (*e.data)[i*chunkBytes:]
		if i < len(chunks)-1 {
			chunk = chunk[:chunkBytes]
		}
		chunks[i] = mem.NewBuffer(&chunk, e)
	}
	return chunks
}

// Put implements mem.BufferPool.
func (e *encodedMessage) Put(*[]byte) {
	e.transfer.traffic.progress()
	if e.unsent.Add(-1) > 0 {
		return
	}
	if e.recycle != nil {
		e.recycle.Put(e.data)
	}
	if t := e.transfer; t.traffic.json == nil {
		t.delivered()
	} else {
		t.end() // it has only left the pipe
	}
}
