package main

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
)

const slowBytesPerSecond, burstBytes = 10_000_000 / 8, 128 << 10

// slowLink makes a connection that receives 10 Mbit/s, and adds what it reads to received.
func slowLink(received *atomic.Int64) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		// The kernel's own buffer would grow to megabytes.
		if err := conn.(*net.TCPConn).SetReadBuffer(burstBytes); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return slowConn{conn, rate.NewLimiter(slowBytesPerSecond, burstBytes), received}, nil
	})
}

type slowConn struct {
	net.Conn
	limit    *rate.Limiter
	received *atomic.Int64
}

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])
	time.Sleep(c.limit.ReserveN(time.Now(), n).Delay())
	c.received.Add(int64(n))
	return n, err
}
