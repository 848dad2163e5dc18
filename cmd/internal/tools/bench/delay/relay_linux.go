package delay

import (
	"bytes"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// windowBytes bounds what a stream holds. Beyond it the sender gets TCP's back-pressure.
const windowBytes = 4 << 20

// stream is one direction of a relayed connection.
type stream struct {
	from    int
	reverse *stream  // reads the socket that this one writes
	due     [][]byte // chunks that wait for room in the socket; an empty one ends the connection
	held    int      // bytes read and not yet written
	// unread is set while the socket may have more, because edge-triggered epoll reports that only once.
	unread, hungUp, closed bool
	far                    bool
	// Only the stream from the dialing server has these.
	listener, dialerPort int
}

// arrival is a chunk on its way.
type arrival struct {
	due    time.Time
	delay  time.Duration
	stream *stream
	chunk  []byte
}

func (h *helper) accept(listener int) error {
	in, from, err := unix.Accept4(listener, unix.SOCK_CLOEXEC)
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.ECONNABORTED) {
		return nil
	} else if err != nil {
		return os.NewSyscallError("accept", err)
	}
	out, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	peer := h.peers[listener]
	if unix.Connect(out, &unix.SockaddrInet4{Addr: peer.Addr().As4(), Port: int(peer.Port())}) != nil {
		return errors.Join(unix.Close(in), unix.Close(out)) // the server is down, and its peer will retry
	}
	forth := &stream{from: in, listener: listener, dialerPort: from.(*unix.SockaddrInet4).Port}
	forth.reverse = &stream{from: out, reverse: forth}
	for _, s := range []*stream{forth, forth.reverse} {
		h.streams[s.from] = s
		err = errors.Join(err, unix.SetNonblock(s.from, true), unix.SetsockoptInt(s.from, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
			h.watch(s.from, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP|unix.EPOLLET))
	}
	if err != nil || h.far == (Far{}) {
		return err
	}
	return h.markFar([]*stream{forth})
}

// ready handles the events of the socket that s reads.
func (h *helper) ready(s *stream, events uint32) {
	s.hungUp = s.hungUp || events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0
	s.unread = s.unread || events&^unix.EPOLLOUT != 0
	h.read(s)
	h.write(s.reverse)
}

func (h *helper) read(s *stream) {
	for s.unread && !s.closed && s.held < windowBytes {
		n, err := unix.Read(s.from, h.buf)
		if errors.Is(err, unix.EAGAIN) {
			s.unread = false
			return
		}
		n = max(n, 0) // an error is passed on as the end
		s.held += n
		s.unread = n == len(h.buf) || n > 0 && s.hungUp
		queue, delay := &h.arrivals, h.RoundTrip/2
		if s.far {
			queue, delay = &h.farArrivals, h.far.RoundTrip/2
		}
		*queue = append(*queue, arrival{time.Now().Add(delay), delay, s, bytes.Clone(h.buf[:n])})
	}
}

func (h *helper) deliver(a arrival, now time.Time) {
	h.stats.Chunks++
	h.stats.Bytes += int64(len(a.chunk))
	h.stats.Held += now.Sub(a.due) + a.delay
	a.stream.due = append(a.stream.due, a.chunk)
	h.write(a.stream)
}

func (h *helper) write(s *stream) {
	for len(s.due) > 0 && !s.closed {
		n, err := unix.Write(s.reverse.from, s.due[0])
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil || len(s.due[0]) == 0 {
			h.disconnect(s)
			return
		}
		s.held -= n
		if s.due[0] = s.due[0][n:]; len(s.due[0]) == 0 {
			s.due = s.due[1:]
		}
	}
	h.read(s)
}

// disconnect closes both directions. Peers do not use half-closed connections.
func (h *helper) disconnect(s *stream) {
	for _, s := range []*stream{s, s.reverse} {
		s.closed = true
		delete(h.streams, s.from)
		_ = unix.Close(s.from) // Linux frees the descriptor in any case
	}
}
