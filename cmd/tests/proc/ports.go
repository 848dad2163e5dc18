package proc

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// The main module's freeport takes the ports above these, and reserves them in another way.
const portMin, portCount = 12_000, 10_000

// A node does not listen on its ports all the time. This program therefore draws ports without
// repetition, and keeps other test programs off the most recent ones by binding them for UDP.
var ports = struct {
	sync.Mutex
	order    []int
	tried    int
	reserved []net.PacketConn
}{order: rand.Perm(portCount)}

const reservedMax = 512

// FreeAddrs returns n different loopback addresses that nobody listened on a moment ago. Their ports
// lie below the range of outgoing connections, so that none of those takes the place of a process
// that is killed and started again.
func FreeAddrs(n int) (addrs []string, err error) {
	ports.Lock()
	defer ports.Unlock()
	for tries := 0; len(addrs) < n; tries++ {
		ports.tried++
		addr := fmt.Sprintf("127.0.0.1:%d", portMin+ports.order[ports.tried%portCount])
		if err := reserveLocked(addr); err == nil {
			addrs = append(addrs, addr)
		} else if tries > 100*n {
			return nil, err
		}
	}
	return addrs, nil
}

func reserveLocked(addr string) error {
	marker, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	if ports.reserved = append(ports.reserved, marker); len(ports.reserved) > reservedMax {
		ports.reserved[0].Close()
		ports.reserved = ports.reserved[1:]
	}
	return Probe(addr)
}

// Probe returns an error unless a server can listen on addr.
func Probe(addr string) error {
	// A child forked meanwhile would keep the listener open until its exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	return l.Close()
}
