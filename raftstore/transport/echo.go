package transport

import (
	"errors"
	"fmt"
	"os"
)

// echo lets failure detection wait as long as a probe waits inside this process.
//
// In a saturated Go process, timers fire on time, but a goroutine that waits for the network wakes into the global run
// queue, which may take seconds. Responses then lie unread in the sockets, and a timer alone would take that for the
// silence of every peer. A pipe is read through the same poller and queue, and cannot be partitioned.
type echo struct {
	r, w     *os.File
	received chan struct{} // closed when run has returned
}

// echoPasses is how often a probe passes the poller: once at each end.
const echoPasses = 2

func openEcho() (*echo, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("transport: failed to open a pipe: %w", err)
	}
	return &echo{r: r, w: w, received: make(chan struct{}, 1)}, nil
}

// run reads the pipe until it fails or is closed.
func (e *echo) run() error {
	defer close(e.received)
	var b [1]byte
	for {
		if _, err := e.r.Read(b[:]); err != nil {
			return err
		}
		e.received <- struct{}{}
	}
}

// roundTrip takes microseconds unless the process is starved. It is for one goroutine at a time.
func (e *echo) roundTrip() error {
	for range echoPasses {
		if _, err := e.w.Write([]byte{0}); err != nil {
			return err
		}
		if _, ok := <-e.received; !ok {
			return os.ErrClosed
		}
	}
	return nil
}

func (e *echo) close() error { return errors.Join(e.r.Close(), e.w.Close()) }
