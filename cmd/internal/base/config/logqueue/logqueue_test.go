package logqueue

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// output takes a line for each token, or every line once tokens is closed.
type output struct {
	tokens  chan struct{}
	fail    error
	lines   []string
	dropped atomic.Int64
	errors  int
}

func (o *output) Write(line []byte) (int, error) {
	<-o.tokens
	if o.fail != nil {
		return 0, o.fail
	}
	o.lines = append(o.lines, string(line))
	return len(line), nil
}

func (*output) Close() error { return nil }

func newQueue() (*Queue, *output) {
	o := &output{tokens: make(chan struct{})}
	return New(Config{
		Output: o, Notice: func(dropped int) []byte { return fmt.Append(nil, "dropped ", dropped) },
		OnDrop: func() { o.dropped.Add(1) }, OnError: func(error) { o.errors++ },
	}), o
}

func TestBlockedOutputKeepsTheNewestLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, o := newQueue()
		began, filler := time.Now(), strings.Repeat("x", bytesMax/10)
		fmt.Fprint(q, "first")
		for range 25 {
			fmt.Fprint(q, filler)
		}
		fmt.Fprint(q, "fatal error")
		if waited := time.Since(began); waited != writePatience {
			t.Errorf("the writer waited for %v", waited)
		}
		if err := errors.Join(q.Sync(), q.Close()); !errors.Is(err, ErrBlocked) {
			t.Errorf("got %v", err)
		}
		close(o.tokens)
		<-q.done
		if len(o.lines) != 12 || o.lines[1] != "dropped 16" || o.lines[11] != "fatal error" || o.dropped.Load() != 16 {
			t.Errorf("%d were dropped, and the output has %.12q", o.dropped.Load(), o.lines)
		}
	})
}

func TestWorkingOutputHasEachLineAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, o := newQueue()
		fmt.Fprint(q, "while blocked")
		close(o.tokens)
		synctest.Wait()
		for i := range 30 {
			fmt.Fprint(q, strings.Repeat("x", i*bytesMax/20))
			if len(o.lines) != i+2 {
				t.Fatalf("line %d is not written", i)
			}
		}
		if err := q.Close(); err != nil || o.dropped.Load() > 0 {
			t.Errorf("%v, and %d lines were dropped", err, o.dropped.Load())
		}
	})
}

func TestFailedWritesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, o := newQueue()
		close(o.tokens)
		o.fail = syscall.ENOSPC
		fmt.Fprint(q, "a")
		fmt.Fprint(q, "b")
		o.fail = nil
		fmt.Fprint(q, "c")
		if err := q.Close(); err != nil || fmt.Sprint(o.lines) != "[dropped 2 c]" || o.errors == 0 {
			t.Errorf("%v; %d errors; the output has %q", err, o.errors, o.lines)
		}
	})
}
