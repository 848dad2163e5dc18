package transport

import (
	"context"
	"testing"
)

func TestAfterSent(t *testing.T) {
	c := &callServer{t: &Transport{cfg: Config{CallBytes: 4 * batchBytes}}}
	c.ctx, c.cancel = context.WithCancel(context.WithValue(t.Context(), callServerKey{}, c))
	calls := 0
	send := func() {
		c.reply(reply{payload: make([]byte, batchBytes)})
		AfterSent(c.ctx, func() { calls++ })
	}
	for i, step := range []struct {
		do    func()
		calls int
	}{{send, 0}, {send, 0}, {func() { c.take() }, 1}, {c.cancel, 2}, {send, 3}} {
		step.do()
		if c.notifySent(); calls != step.calls {
			t.Fatalf("step %d: %d calls, want %d", i, calls, step.calls)
		}
	}
}
