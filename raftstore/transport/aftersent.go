package transport

import "context"

type callServerKey struct{}

// AfterSent calls f once the replies that are queued for a handler's caller have been passed to the
// connection, or dropped. ctx is the handler's. f must not block.
func AfterSent(ctx context.Context, f func()) {
	if c, ok := ctx.Value(callServerKey{}).(*callServer); !ok || !c.afterQueued(f) {
		f()
	}
}

func (c *callServer) afterQueued(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.replies) == 0 || c.ctx.Err() != nil {
		return false
	}
	last := c.dequeued + uint64(len(c.replies))
	c.callbacks = append(c.callbacks, sentCallback{last, f})
	return true
}

type sentCallback struct {
	dequeued uint64 // the value of callServer.dequeued that it waits for
	f        func()
}

// notifySent runs the callbacks that are due, which all are once the stream has ended.
func (c *callServer) notifySent() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.callbacks) > 0 && (c.callbacks[0].dequeued <= c.dequeued || c.ctx.Err() != nil) {
		c.callbacks[0].f()
		c.callbacks = c.callbacks[1:]
	}
}
