package gateway

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"braid/router/budget"
)

func transferServer() *Server {
	s := &Server{cfg: Config{RequestTimeout: 7 * time.Second, MaxInFlight: 400, Logger: zap.NewNop()}}
	s.pools = newPools(&s.cfg, newUploads(&s.cfg).pool)
	return s
}

func (s *Server) testConn() *clientConn {
	socket, _ := net.Pipe()
	return &clientConn{Conn: socket, transfers: &s.transfers}
}

func TestLateTransfers(t *testing.T) {
	s := transferServer()
	for name, c := range map[string]struct {
		pool         *budget.Pool
		age, stalled time.Duration
		sent, upload int64
		late         bool
	}{
		"new":                     {pool: s.pools.responses, age: 900 * time.Millisecond},
		"10 Mbit/s":               {pool: s.pools.responses, age: 2 * time.Second, sent: 2.5e6, late: true},
		"shares a fast link":      {pool: s.pools.responses, age: time.Minute, sent: 7e9},
		"small upload":            {pool: s.pools.uploads, age: 2 * time.Second, upload: 1e6, late: true},
		"huge upload":             {pool: s.pools.uploads, age: 2 * time.Second, upload: 100e6},
		"stream with slow reads":  {pool: s.pools.streams, age: time.Minute, stalled: time.Millisecond},
		"stream that is not read": {pool: s.pools.streams, age: time.Minute, stalled: 2 * time.Second, sent: 7e9, late: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &flow{conn: s.testConn(), upload: c.upload}
			f.conn.sent.Add(1e12) // earlier traffic does not count
			transfer := s.transfers.start(f, c.pool, nil)
			time.Sleep(c.age - c.stalled)
			f.beginWait()
			time.Sleep(c.stalled)
			if f.conn.sent.Add(c.sent); s.late(transfer) != c.late {
				t.Errorf("%s: late should be %v", name, c.late)
			}
		})
	}
}

func TestMakeRoomChoosesItsVictim(t *testing.T) {
	for name, c := range map[string]struct {
		sizes  []int64 // of late transfers, oldest first
		urgent bool
		victim int
	}{
		"the largest":           {sizes: []int64{10, 30, 20}, victim: 1},
		"the newest of equals":  {sizes: []int64{20, 20, 20}, victim: 2},
		"a third stays":         {sizes: []int64{10, 10}, victim: -1},
		"one stays":             {sizes: []int64{80}, victim: -1},
		"none stays, if urgent": {sizes: []int64{10}, urgent: true, victim: 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := transferServer()
			pool := s.pools.responses
			var conns []*clientConn
			left := int64(0)
			for i, size := range c.sizes {
				conns = append(conns, s.testConn())
				s.charge(&flow{conn: conns[i]}, pool, size).bytes.Store(size)
				if i == c.victim { // its other transfers must end with it, or a second connection would be closed
					s.charge(&flow{conn: conns[i]}, pool, 1)
				} else {
					left += size
				}
				time.Sleep(time.Millisecond)
			}
			time.Sleep(2 * time.Second)
			s.makeRoom(pool, "responses", budget.Stats{Capacity: 90, Starved: true, Blocked: true, Urgent: c.urgent})
			for i, conn := range conns {
				if conn.closed.Load() != (i == c.victim) {
					t.Errorf("%s: connection %d closed: %v", name, i, conn.closed.Load())
				}
			}
			if used := pool.Stats().Used; used != left {
				t.Errorf("%s: %d bytes are in use, want %d", name, used, left)
			}
		})
	}
}
