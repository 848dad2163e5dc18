//go:build linux

package shapes

import (
	"net"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// relay returns an address whose connections lead to target, and are delayed in both directions.
func relay(t *testing.T, target string, delay time.Duration) string {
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
			go copyLate(out, in, delay)
			go copyLate(in, out, delay)
		}
	}()
	return l.Addr().String()
}

// copyLate closes both connections when either fails.
func copyLate(to, from net.Conn, delay time.Duration) {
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
	for buf := make([]byte, 256<<10); ; {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		chunks <- chunk{append([]byte(nil), buf[:n]...), time.Now().Add(delay)}
	}
}
