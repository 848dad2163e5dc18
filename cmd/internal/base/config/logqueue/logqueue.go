// Package logqueue keeps a blocked log output from blocking those who log.
//
// A writer waits briefly for its line, so that a working output has every line even if the process crashes next. Once
// the output falls behind, lines are only queued. A full queue drops its oldest lines, because the newest explain an exit.
package logqueue

import (
	"errors"
	"io"
	"slices"
	"sync"
	"time"
)

const (
	// bytesMax is about 10,000 lines.
	bytesMax = 4 << 20
	// writePatience is a tenth of the default heartbeat interval.
	writePatience = 10 * time.Millisecond
	// syncPatience is how long a blocked output delays the end of the process. It is well within the 10 s after which
	// Docker kills one.
	syncPatience = 2 * time.Second
)

// ErrBlocked means that lines are still queued.
var ErrBlocked = errors.New("the log output is blocked")

// Config describes one output. Its functions may be called from any goroutine.
type Config struct {
	Output io.WriteCloser
	// Notice returns the line that reports dropped lines in their place.
	Notice func(dropped int) []byte
	// OnDrop is called for each line that is lost, and must not block.
	OnDrop func()
	// OnError is called when the output fails. It may block.
	OnError func(error)
}

// Queue is a zapcore.WriteSyncer. It is safe for concurrent use.
type Queue struct {
	cfg  Config
	done chan struct{} // closed after the output

	mu      sync.Mutex
	changed *sync.Cond
	lines   []line
	bytes   int
	newest  chan struct{} // the written of the last line queued
	dropped int           // lines that no notice has reported
	behind  bool          // a writer gave up, and the queue has not been empty since
	closed  bool
}

type line struct {
	text    []byte
	written chan struct{} // closed when the line is written or dropped
}

// New returns a queue, which must be closed.
func New(cfg Config) *Queue {
	q := &Queue{cfg: cfg, done: make(chan struct{}), newest: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	close(q.newest)
	go q.drain()
	return q
}

// Write queues a line.
func (q *Queue) Write(text []byte) (int, error) {
	written, wait := q.push(slices.Clone(text))
	if wait && !await(written, writePatience) {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.behind = true
	}
	return len(text), nil
}

func (q *Queue) push(text []byte) (written chan struct{}, wait bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		q.cfg.OnDrop()
		return nil, false
	}
	for len(q.lines) > 0 && q.bytes+len(text) > bytesMax {
		close(q.popLocked().written)
		q.dropped++
		q.cfg.OnDrop()
	}
	q.newest = make(chan struct{})
	q.lines = append(q.lines, line{text, q.newest})
	q.bytes += len(text)
	q.changed.Signal()
	return q.newest, !q.behind
}

func (q *Queue) popLocked() line {
	first := q.lines[0]
	q.lines[0] = line{}
	q.lines = q.lines[1:]
	q.bytes -= len(first.text)
	return first
}

// next waits for a line, and also returns how many were dropped before it. ok is false after the last.
func (q *Queue) next() (l line, dropped int, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) == 0 {
		if q.closed {
			return line{}, 0, false
		}
		q.behind = false
		q.changed.Wait()
	}
	dropped, q.dropped = q.dropped, 0
	return q.popLocked(), dropped, true
}

func (q *Queue) drain() {
	defer close(q.done)
	for unreported := 0; ; {
		l, dropped, ok := q.next()
		if !ok {
			break
		}
		unreported += dropped
		if unreported > 0 {
			reported := q.write(q.cfg.Notice(unreported))
			if reported {
				unreported = 0
			}
		}
		written := q.write(l.text)
		if !written {
			unreported++
			q.cfg.OnDrop()
		}
		close(l.written)
	}
	if err := q.cfg.Output.Close(); err != nil {
		q.cfg.OnError(err)
	}
}

func (q *Queue) write(text []byte) bool {
	_, err := q.cfg.Output.Write(text)
	if err != nil {
		q.cfg.OnError(err)
	}
	return err == nil
}

// Sync waits for the queued lines, but only briefly.
func (q *Queue) Sync() error {
	q.mu.Lock()
	newest := q.newest
	q.mu.Unlock()
	if !await(newest, syncPatience) {
		return ErrBlocked
	}
	return nil
}

// Close is Sync, and closes the output after the last line. A blocked output still gets the lines if it resumes.
func (q *Queue) Close() error {
	q.mu.Lock()
	q.closed = true
	q.changed.Signal()
	q.mu.Unlock()
	if !await(q.done, syncPatience) {
		return ErrBlocked
	}
	return nil
}

func await(done <-chan struct{}, patience time.Duration) bool {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}
