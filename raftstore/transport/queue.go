package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
)

// A message of frames is a version byte and then frames: kind byte, uvarint length, payload.
const framesVersion = 1

type frame struct {
	kind    Kind
	payload [][]byte // its pieces, which never change
}

func newFrame(kind Kind, payload ...[]byte) frame { return frame{kind, payload} }

func (f frame) len() (n int) {
	for _, piece := range f.payload {
		n += len(piece)
	}
	return n
}

func (f frame) appendHeader(b []byte) []byte {
	return binary.AppendUvarint(append(b, byte(f.kind)), uint64(f.len()))
}

// frameOverhead is the most a frame takes beside its payload.
const frameOverhead = 1 + binary.MaxVarintLen64

// sendQueue holds frames for a peer: two lanes, the first goes first. A lane that is full, or a
// peer that is away, refuses frames.
type sendQueue struct {
	some chan struct{} // has a token when there may be frames

	mu    sync.Mutex
	lanes [2]lane
	limit int // bytes in each lane
	up    bool
}

type lane struct {
	frames []frame
	bytes  int
}

func newSendQueue(limit int) *sendQueue {
	return &sendQueue{some: make(chan struct{}, 1), limit: limit}
}

// setUp opens the queue for frames; closing it drops what is in it.
func (q *sendQueue) setUp(up bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.up = up
	if !up {
		q.lanes = [2]lane{}
	}
}

// push queues frames of one lane together, or none of them.
func (q *sendQueue) push(frames ...frame) bool {
	n := 0
	for _, f := range frames {
		n += f.len() + frameOverhead
	}
	q.mu.Lock()
	l := &q.lanes[frames[0].kind.lane()]
	ok := q.up && (l.bytes+n <= q.limit || l.bytes == 0) && n < maxMessageBytes
	if ok {
		l.frames = append(l.frames, frames...)
		l.bytes += n
	}
	q.mu.Unlock()
	if ok {
		signal(q.some)
	}
	return ok
}

// gather lets who is ready to run add to what is about to be sent: a message costs about the same
// whatever it carries, much more than the wait. On an idle machine there is none.
func gather() { runtime.Gosched() }

// signal leaves a token unless there is one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// takeFrames removes frames of about max bytes, urgent ones first, at least one if there is any.
func (q *sendQueue) takeFrames(max int) []frame {
	q.mu.Lock()
	defer q.mu.Unlock()
	var out []frame
	size := 0
	for i := range q.lanes {
		l := &q.lanes[i]
		n := 0
		for n < len(l.frames) && (size == 0 || size+l.frames[n].len() <= max) {
			size += l.frames[n].len() + frameOverhead
			l.bytes -= l.frames[n].len() + frameOverhead
			n++
		}
		if n > 0 && out == nil && n == len(l.frames) {
			out, l.frames = l.frames, nil
			continue
		}
		out = append(out[:len(out):len(out)], l.frames[:n]...)
		if n == len(l.frames) {
			l.frames = nil
		} else {
			l.frames = l.frames[n:]
			signal(q.some)
			break // a group's later message in the next lane would overtake its entries
		}
	}
	return out
}

// take makes one message of frames, or nil if there are none. It refers to the payloads, which gRPC copies as it writes.
func (q *sendQueue) take() mem.BufferSlice {
	frames := q.takeFrames(batchBytes)
	if len(frames) == 0 {
		return nil
	}
	count := len(frames)
	for _, f := range frames {
		count += len(f.payload)
	}
	pieces := make([]mem.SliceBuffer, 0, count)
	header := append(make([]byte, 0, 1+len(frames)*frameOverhead), framesVersion)
	for _, f := range frames {
		header = f.appendHeader(header)
		pieces, header = append(pieces, header), header[len(header):]
		for _, piece := range f.payload {
			if len(piece) > 0 {
				pieces = append(pieces, piece)
			}
		}
	}
	message := make(mem.BufferSlice, len(pieces))
	for i := range pieces {
		message[i] = &pieces[i] // a slice would be allocated to become an interface
	}
	return message
}

var errMalformedFrames = errors.New("transport: malformed frames")

// eachFrame calls f for every frame of a message. Payloads refer to the message.
func eachFrame(message cursor.Pieces, f func(Kind, cursor.Pieces)) error {
	version := message.Byte()
	if version != framesVersion {
		return fmt.Errorf("%w: version", errMalformedFrames)
	}
	for message.Len() > 0 {
		kind, payload := Kind(message.Byte()), message.Part()
		if message.Failed() {
			return fmt.Errorf("%w: length", errMalformedFrames)
		}
		f(kind, payload)
	}
	return nil
}
