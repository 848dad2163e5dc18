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

// metered makes a connection that adds what it reads to received. A slow one reads 10 Mbit/s.
func metered(received *atomic.Int64, slow bool) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		if !slow {
			return meteredConn{conn, nil, received}, nil
		}
		// The kernel's own buffer would grow to megabytes.
		if err := conn.(*net.TCPConn).SetReadBuffer(burstBytes); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return meteredConn{conn, rate.NewLimiter(slowBytesPerSecond, burstBytes), received}, nil
	})
}

type meteredConn struct {
	net.Conn
	limit    *rate.Limiter // or nil
	received *atomic.Int64
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), burstBytes)])
	if c.limit != nil {
		time.Sleep(c.limit.ReserveN(time.Now(), n).Delay())
	}
	c.received.Add(int64(n))
	return n, err
}
