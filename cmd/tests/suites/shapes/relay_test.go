//go:build linux

package shapes

import (
	"net"
	"testing"
	"time"

	"golang.org/x/time/rate"

	tc "braid/cmd/tests/testcluster"
)

// chunkBytes is small enough that connections take turns on a narrow link.
const chunkBytes = 16 << 10

// relay returns an address whose connections lead to target, and are delayed in both directions. In each direction
// they share a bandwidth in bytes per second.
func relay(t *testing.T, target string, delay time.Duration, bandwidth rate.Limit) string {
	inward, outward := rate.NewLimiter(bandwidth, chunkBytes), rate.NewLimiter(bandwidth, chunkBytes)
	l := tc.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { tc.Must(t, l.Close()) })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", target)
			if err != nil { // the member has not started, and its peer will try again
				in.Close()
				continue
			}
			go copyLate(out, in, delay, inward)
			go copyLate(in, out, delay, outward)
		}
	}()
	return l.Addr().String()
}

// copyLate closes both connections when either fails.
func copyLate(to, from net.Conn, delay time.Duration, link *rate.Limiter) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer to.Close()
		for c := range chunks {
			time.Sleep(time.Until(c.due))
			if _, err := to.Write(c.data); err != nil {
				from.Close()
			}
		}
	}()
	defer close(chunks)
	for buf := make([]byte, chunkBytes); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		time.Sleep(link.ReserveN(time.Now(), n).Delay())
		chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
	}
}
