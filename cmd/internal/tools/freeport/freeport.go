// Package freeport finds ports for processes and tests that start servers, stop them and start them
// again. They lie below the range from which the system takes ports for outgoing connections, so
// that none of those takes the place of a server that is down for a moment.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

const (
	lowest = 22_000 // cmd/tests/proc draws lower ports, and does not see these reservations
	end    = 32_000 // systems take from 32,768 or 49,152 on

	blockPorts = 50
	blocksMax  = 32 // held by one process
)

var next struct {
	sync.Mutex
	port   int            // 0 before the first call
	blocks []*net.UDPConn // oldest first
}

// reserve keeps other users of this package out of a port's block, even while no server listens there. The
// reservation is a UDP socket on the block's first port, so it ends with the process.
func reserve(port int) bool {
	first := port - port%blockPorts
	for _, b := range next.blocks {
		if b.LocalAddr().(*net.UDPAddr).Port == first {
			return true
		}
	}
	b, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: first})
	if err != nil {
		return false
	}
	if next.blocks = append(next.blocks, b); len(next.blocks) > blocksMax {
		next.blocks[0].Close()
		next.blocks = next.blocks[1:]
	}
	return true
}

// Range returns the first of n ports in a row on which nobody listened on the loopback address a
// moment ago. One process gets none twice before it has had them all; where it begins is left to
// chance, because others look at the same time.
func Range(n int) (first int, err error) {
	next.Lock()
	defer next.Unlock()
	if next.port == 0 {
		next.port = lowest + rand.IntN(end-lowest)
	}
	for tried := 0; tried < end-lowest && n <= end-lowest; {
		if next.port+n > end {
			next.port = lowest
		}
		first, busy := next.port, 0
		for busy = first; busy < first+n && reserve(busy); busy++ {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", busy))
			if err != nil {
				break
			}
			if err := Release(l); err != nil {
				return 0, fmt.Errorf("freeport: %w", err)
			}
		}
		tried += busy - first + 1
		if busy == first+n {
			next.port = busy
			return first, nil
		}
		next.port = busy + 1
	}
	return 0, fmt.Errorf("freeport: no %d ports in a row between %d and %d", n, lowest, end)
}

// Release closes a TCP listener and frees its port at once. Close alone does not: a child process that is being
// started has a copy of the socket until it executes its program.
func Release(l net.Listener) error {
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		return errors.Join(err, l.Close())
	}
	var shutdown error
	err = raw.Control(func(fd uintptr) { shutdown = syscall.Shutdown(int(fd), syscall.SHUT_RD) })
	if errors.Is(shutdown, syscall.ENOTCONN) { // only Linux can shut a listener down
		shutdown = nil
	}
	return errors.Join(err, shutdown, l.Close())
}
