package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"

	"google.golang.org/grpc/mem"

	"braid/internal/cursor"
)

// A request whose connection breaks has an unknown outcome, which its client would see as an error. So the
// messages of a request stream form a sequence that continues on the next stream, on any route. Each end keeps what
// it has sent until the other acknowledges it. No message is lost or delivered twice.
//
// The dialer first sends three numbers: the sequence's id (0 for none), how many messages it has received, and an id for
// a new sequence. The acceptor responds with its own count plus one, or with 0 if it has started the new one. Every
// later message begins with its sender's uvarint count, and may have nothing else.
const (
	// A receiver with nothing to send acknowledges after this much.
	ackBytes    = 256 << 10
	ackMessages = 64
)

var (
	errReplaced = errors.New("transport: a newer stream has replaced this one")
	errBadAck   = errors.New("transport: invalid acknowledgement")
)

// sequence is one end of a request stream and its successors.
type sequence struct {
	id   uint64
	some chan struct{} // signalled when there may be something to send

	// delivering keeps the last message of an old stream ahead of the first of a new one. It precedes mu.
	delivering sync.Mutex

	mu       sync.Mutex
	stream   uint64 // counts attachments
	acked    uint64
	unacked  []mem.Buffer
	received uint64
	owed     struct{ bytes, messages int } // received and not acknowledged
}

// attachment is a sequence's use of one stream.
type attachment struct {
	*sequence
	number uint64
	next   uint64 // the index of the next message to send
}

// attach detaches the previous stream, and returns how many messages were received.
func (q *sequence) attach() (a *attachment, received uint64) {
	q.delivering.Lock()
	defer q.delivering.Unlock()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stream++
	return &attachment{sequence: q, number: q.stream}, q.received
}

func (a *attachment) current() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.number == a.stream
}

// delivered returns how many messages the other end has acknowledged.
func (q *sequence) delivered() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.acked
}

// resumeAt continues behind the messages that the other end has received.
func (a *attachment) resumeAt(count uint64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.next = count
	return a.acknowledgeLocked(count)
}

func (q *sequence) acknowledgeLocked(count uint64) error {
	if count < q.acked || count-q.acked > uint64(len(q.unacked)) {
		return errBadAck
	}
	n := int(count - q.acked)
	for _, b := range q.unacked[:n] {
		b.Free()
	}
	kept := copy(q.unacked, q.unacked[n:])
	clear(q.unacked[kept:])
	q.unacked, q.acked = q.unacked[:kept], count
	return nil
}

// send sends unacknowledged messages, then those that take returns, until ctx ends. It calls sent after each.
func (a *attachment) send(ctx context.Context, s messageStream, take func() mem.Buffer, sent func(bytes int)) error {
	defer signal(a.some) // this stream may have consumed a signal that its successor needs
	for {
		m, more, err := a.nextMessage(take)
		if err != nil {
			return err
		}
		if m != nil {
			size := m.Len()
			if err := s.SendMsg(m); err != nil {
				return err
			}
			sent(size)
		}
		if more {
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-a.some:
			gather()
		}
	}
}

// nextMessage returns nil if there is nothing to send. more is set for a repeated message; otherwise take signals
// if it has more.
func (a *attachment) nextMessage(take func() mem.Buffer) (_ mem.BufferSlice, more bool, _ error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.number != a.stream {
		return nil, false, errReplaced
	}
	if a.next < a.acked {
		return nil, false, errBadAck
	}
	i := int(a.next - a.acked)
	if more = i < len(a.unacked); !more {
		if b := take(); b != nil {
			a.unacked = append(a.unacked, b)
		} else if !a.owesAckLocked() {
			return nil, false, nil
		}
	}
	a.owed.bytes, a.owed.messages = 0, 0
	count := mem.SliceBuffer(binary.AppendUvarint(nil, a.received))
	if i == len(a.unacked) {
		return mem.BufferSlice{count}, false, nil
	}
	a.next++
	a.unacked[i].Ref() // gRPC frees what it has sent
	return mem.BufferSlice{count, a.unacked[i]}, more, nil
}

// acknowledgeNow sends a message even if there is nothing else to say.
func (q *sequence) acknowledgeNow() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.owed.messages = ackMessages
	signal(q.some)
}

func (q *sequence) owesAckLocked() bool {
	return q.owed.bytes >= ackBytes || q.owed.messages >= ackMessages
}

// receive passes each message to handle until the stream ends or is replaced. handle must copy whatever it keeps.
func (a *attachment) receive(s messageStream, handle func(cursor.Pieces) error) error {
	return receiveEach(s, func(message cursor.Pieces) error {
		a.delivering.Lock()
		defer a.delivering.Unlock()
		ok, err := a.unwrap(&message)
		if !ok {
			return err
		}
		return handle(message)
	})
}

// unwrap reads the acknowledgement at the start of a message. It returns false if there is nothing else.
func (a *attachment) unwrap(message *cursor.Pieces) (ok bool, _ error) {
	size, count := message.Len(), message.Uvarint()
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.number != a.stream:
		return false, errReplaced
	case message.Failed():
		return false, errBadAck
	}
	if err := a.acknowledgeLocked(count); err != nil || message.Len() == 0 {
		return false, err
	}
	a.received++
	a.owed.bytes, a.owed.messages = a.owed.bytes+size, a.owed.messages+1
	if a.owesAckLocked() {
		signal(a.some)
	}
	return true, nil
}
