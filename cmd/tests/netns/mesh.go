package netns

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"braid/cmd/tests/proc"
)

const (
	peerPort = 2380
	mtu      = 1500
	// queuePackets bounds the packets in flight on one link. More are dropped.
	queuePackets = 8192
	// backlogMax is the buffer of a link with a rate, as transmission time. More is dropped.
	backlogMax = 100 * time.Millisecond
)

// Link describes one direction between two nodes. The zero value is a perfect link.
type Link struct {
	Delay          time.Duration
	Loss           float64   // probability that a packet is dropped; 1 cuts the link
	BytesPerSecond int       // 0: unlimited
	PacketBytesMax int       // larger packets are dropped without notice, as with a wrong MTU; 0: none are
	Signature      string    // packets that contain it are dropped without notice, as by an intrusion filter; empty: none are
	HoldUntil      time.Time // no packet is delivered earlier
	// Refuse resets the connections that the sender opens or has opened, as a firewall that rejects
	// does. Connections that the receiver opens work in both directions.
	Refuse bool
	// Shared divides BytesPerSecond among all of the sender's links that are shared, as its network interface does.
	// Traffic to one receiver then delays that to the others.
	Shared bool
}

// Mesh carries the peer traffic of some namespaces through this process, packet by packet, over TUN
// devices. The nodes' own TCP therefore reacts to delay and loss, and the kernel needs no netem.
// Clients still use the bridge. Set, Heal, Affected and Received are safe for concurrent use.
type Mesh struct {
	places   []proc.Place
	addrs    map[netip.Addr]int
	devices  []*os.File
	routes   [][]string // by node, the arguments of ip that replace its route into the Mesh
	wires    [][]*wire  // by sender and receiver
	affected atomic.Int64
	received []atomic.Int64 // bytes, by node
	closed   chan struct{}
	running  sync.WaitGroup
	failure  atomic.Pointer[error] // the first read or write error
}

// wire is the state of one Link. The sender's reader owns random and the times.
type wire struct {
	link      atomic.Pointer[Link]
	queue     chan delivery
	random    *rand.Rand
	busyUntil time.Time
	// sharedBusyUntil replaces busyUntil while the Link is shared. All wires of a sender point to the same time.
	sharedBusyUntil *time.Time
}

type delivery struct {
	due    time.Time
	packet packet
}

// meshes gives each Mesh its own subnet, because TCP remembers round-trip times by address.
var meshes atomic.Uint32

// Mesh connects size namespaces, from number first on. The Mesh numbers them from 0. Any goroutine may call it.
func (n *Net) Mesh(first, size int) (*Mesh, error) {
	m := &Mesh{places: n.Places()[first : first+size], addrs: map[netip.Addr]int{}, closed: make(chan struct{}),
		received: make([]atomic.Int64, size)}
	subnet := byte(meshes.Add(1))
	for i := range size {
		addr := netip.AddrFrom4([4]byte{10, 214, subnet, byte(i + 1)})
		device, err := n.addTUN(first+i, addr)
		if err != nil {
			return nil, errors.Join(err, m.Close())
		}
		m.devices, m.addrs[addr] = append(m.devices, device), i
		m.routes = append(m.routes, []string{"-n", n.name(first + i), "route", "replace", netip.PrefixFrom(addr, 24).Masked().String(), "dev", n.tun(first + i)})
		m.places[i].Peer = netip.AddrPortFrom(addr, peerPort).String()
	}
	m.wires = make([][]*wire, size)
	for from := range size {
		shared := new(time.Time)
		for to := range size {
			w := &wire{queue: make(chan delivery, queuePackets), random: rand.New(rand.NewPCG(uint64(from), uint64(to))), sharedBusyUntil: shared}
			w.link.Store(&Link{})
			m.wires[from] = append(m.wires[from], w)
			m.running.Go(func() { m.deliver(w, to) })
		}
		m.running.Go(func() { m.forward(from) })
	}
	return m, nil
}

// CheckTUN returns an error if this process cannot use TUN devices.
func CheckTUN() error {
	f, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("netns: %w", err)
	}
	return f.Close()
}

func (n *Net) tun(i int) string { return fmt.Sprintf("%st%d", n.prefix, i) }

// addTUN gives namespace i a device that exists until the file is closed.
func (n *Net) addTUN(i int, addr netip.Addr) (*os.File, error) {
	ns, name := n.name(i), n.tun(i)
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(fmt.Errorf("failed to create TUN device %s: %w", name, err), unix.Close(fd))
	}
	device := os.NewFile(uintptr(fd), name)
	for _, step := range [][]string{
		{"link", "set", name, "netns", ns},
		{"-n", ns, "addr", "add", addr.String() + "/24", "dev", name},
		{"-n", ns, "link", "set", name, "mtu", fmt.Sprint(mtu), "txqueuelen", fmt.Sprint(queuePackets), "up"},
	} {
		if err := ip(step...); err != nil {
			return nil, errors.Join(err, device.Close())
		}
	}
	return device, nil
}

// Places puts one node into each namespace, with its peer address on the Mesh.
func (m *Mesh) Places() []proc.Place { return m.places }

// Set changes the link from one node to another for the packets sent from now on.
func (m *Mesh) Set(from, to int, l Link) { m.wires[from][to].link.Store(&l) }

// UseReno makes new connections fill a link's buffer before they slow down, as Linux's usual CUBIC does. A host that
// defaults to BBR would keep the buffers nearly empty. Reno is the one algorithm that every kernel has.
func (m *Mesh) UseReno() error {
	var errs []error
	for _, route := range m.routes {
		errs = append(errs, ip(slices.Concat(route, []string{"congctl", "reno"})...))
	}
	return errors.Join(errs...)
}

// Heal makes every link perfect.
func (m *Mesh) Heal() {
	for from := range m.wires {
		for to := range m.wires {
			m.Set(from, to, Link{})
		}
	}
}

// Affected counts the packets that were delayed, dropped or refused.
func (m *Mesh) Affected() int64 { return m.affected.Load() }

// Received counts the bytes that were delivered to a node, with their headers.
func (m *Mesh) Received(node int) int64 { return m.received[node].Load() }

// Close removes the devices. It also reports a failure to carry packets.
func (m *Mesh) Close() error {
	close(m.closed)
	var errs []error
	for _, device := range m.devices {
		errs = append(errs, device.Close())
	}
	m.running.Wait()
	if failure := m.failure.Load(); failure != nil {
		errs = append(errs, *failure)
	}
	return errors.Join(errs...)
}

func (m *Mesh) fail(err error) {
	if !errors.Is(err, os.ErrClosed) {
		m.failure.CompareAndSwap(nil, &err)
	}
}

func (m *Mesh) forward(from int) {
	buf := make([]byte, mtu)
	for {
		n, err := m.devices[from].Read(buf)
		if err != nil {
			m.fail(err)
			return
		}
		p := packet(buf[:n])
		if !p.isTCP() {
			continue
		}
		to, ok := m.addrs[p.destination()]
		if !ok {
			continue
		}
		w, now := m.wires[from][to], time.Now()
		link := w.link.Load()
		// Resets pass, or the receiver would keep writing to a connection that the sender has lost.
		if link.Refuse && p.destinationPort() == peerPort && !p.isReset() {
			m.affected.Add(1)
			m.wires[to][from].enqueue(now, p.reset())
			continue
		}
		if link.Signature != "" && bytes.Contains(p, []byte(link.Signature)) {
			m.affected.Add(1)
			continue
		}
		due, delivered := w.schedule(link, now, n)
		if !delivered || due.After(now) {
			m.affected.Add(1)
		}
		if delivered {
			w.enqueue(due, append(packet(nil), p...))
		}
	}
}

// schedule returns when a packet that is sent now arrives, if it does.
func (w *wire) schedule(l *Link, now time.Time, bytes int) (due time.Time, delivered bool) {
	if l.Loss > 0 && w.random.Float64() < l.Loss {
		return due, false
	}
	if l.PacketBytesMax > 0 && bytes > l.PacketBytesMax {
		return due, false
	}
	sent := now
	if l.BytesPerSecond > 0 {
		busyUntil := &w.busyUntil
		if l.Shared {
			busyUntil = w.sharedBusyUntil
		}
		backlog := max(busyUntil.Sub(now), 0)
		if backlog > backlogMax {
			return due, false
		}
		sent = now.Add(backlog + time.Duration(bytes)*time.Second/time.Duration(l.BytesPerSecond))
		*busyUntil = sent
	}
	if due = sent.Add(l.Delay); due.Before(l.HoldUntil) {
		due = l.HoldUntil
	}
	return due, true
}

func (w *wire) enqueue(due time.Time, p packet) {
	select {
	case w.queue <- delivery{due, p}:
	default:
	}
}

func (m *Mesh) deliver(w *wire, to int) {
	for {
		select {
		case <-m.closed:
			return
		case d := <-w.queue:
			if wait := time.Until(d.due); wait > 0 {
				select {
				case <-m.closed:
					return
				case <-time.After(wait):
				}
			}
			if _, err := m.devices[to].Write(d.packet); err != nil {
				m.fail(err)
			}
			m.received[to].Add(int64(len(d.packet)))
		}
	}
}
