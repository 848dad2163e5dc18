package delay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The helper's inherited descriptors. The relays' listeners follow.
const (
	requestFD = 0
	syncFD    = 3
)

// helper is the state of Serve.
type helper struct {
	Delays
	epoll   int
	peers   map[int]netip.AddrPort // by listener
	streams map[int]*stream        // by the socket that they read
	// Each queue is in the order of its due times, because it has one delay.
	syncs       []heldSync
	arrivals    []arrival
	farArrivals []arrival
	far         Far // zero while all servers are equally near
	buf         []byte
	stats       Stats
}

type heldSync struct {
	due time.Time
	id  uint64
}

// Serve is the helper process. It returns when its input closes.
func Serve(args []string) error {
	if len(args) < 2 {
		return errors.New("two delays and the peers' addresses are needed")
	}
	h := &helper{peers: map[int]netip.AddrPort{}, streams: map[int]*stream{}, buf: make([]byte, 256<<10)}
	errs := make([]error, 3)
	h.Sync, errs[0] = time.ParseDuration(args[0])
	h.RoundTrip, errs[1] = time.ParseDuration(args[1])
	h.epoll, errs[2] = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	for i, arg := range args[2:] {
		fd := syncFD + 1 + i
		peer, err := netip.ParseAddrPort(arg)
		if err == nil && !(peer.Addr().Is4() && peer.Addr().IsLoopback()) {
			err = fmt.Errorf("%s is not an IPv4 loopback address", arg)
		}
		h.peers[fd] = peer
		errs = append(errs, err, unix.SetNonblock(fd, true), h.watch(fd, unix.EPOLLIN))
	}
	// Timer slack and priority are properties of a thread.
	runtime.LockOSThread()
	errs = append(errs, h.watch(requestFD, unix.EPOLLIN), h.watch(syncFD, unix.EPOLLIN), unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0))
	// Without the privilege, the helper is late more often on a busy machine, which Stats shows.
	if err := unix.Setpriority(unix.PRIO_PROCESS, 0, -20); !errors.Is(err, os.ErrPermission) {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return h.run()
}

func (h *helper) watch(fd int, events uint32) error {
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(h.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)}))
}

func (h *helper) run() error {
	events := make([]unix.EpollEvent, 64)
	for {
		next, err := h.release()
		if err != nil {
			return err
		}
		timeout := unix.NsecToTimespec(max(int64(time.Until(next)), 0))
		// Go's timers are precise only to a millisecond. The raw call also spares the wake-ups of its scheduler.
		n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT2, uintptr(h.epoll), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), uintptr(unsafe.Pointer(&timeout)), 0, 0)
		if errno == unix.EINTR {
			continue
		} else if errno != 0 {
			return os.NewSyscallError("epoll_pwait2", errno)
		}
		for _, e := range events[:n] {
			switch fd := int(e.Fd); {
			case fd == requestFD:
				if err = h.respond(); errors.Is(err, io.EOF) {
					return nil
				}
			case fd == syncFD && e.Events&unix.EPOLLIN == 0:
				return nil // the parent and all servers have exited
			case fd == syncFD:
				err = h.holdSync()
			case h.peers[fd].IsValid():
				err = h.accept(fd)
			case h.streams[fd] != nil:
				h.ready(h.streams[fd], e.Events)
			}
			if err != nil {
				return err
			}
		}
	}
}

// respond reads a request, which is a Far or its zero value, and writes the totals.
func (h *helper) respond() error {
	var far Far
	if err := binary.Read(os.Stdin, binary.NativeEndian, &far); err != nil {
		return err
	}
	if far != (Far{}) {
		h.far = far
		if err := h.markFar(slices.Collect(maps.Values(h.streams))); err != nil {
			return err
		}
	}
	return binary.Write(os.Stdout, binary.NativeEndian, h.stats)
}

func (h *helper) holdSync() error {
	id, err := receiveSync(syncFD)
	if errors.Is(err, unix.ENOENT) { // the caller was interrupted or killed
		return nil
	}
	h.syncs = append(h.syncs, heldSync{time.Now().Add(h.Sync), id})
	return err
}

// release lets everything proceed that is due, and returns when to call it again.
func (h *helper) release() (next time.Time, err error) {
	now := time.Now()
	next = now.Add(time.Hour)
	for ; len(h.syncs) > 0; h.syncs = h.syncs[1:] {
		if h.syncs[0].due.After(now) {
			next = h.syncs[0].due
			break
		}
		if err := continueSync(syncFD, h.syncs[0].id); err != nil && !errors.Is(err, unix.ENOENT) {
			return next, err
		}
		h.stats.Syncs++
	}
	// A stream that has become far may have older chunks in the first queue.
	queues := []*[]arrival{&h.arrivals, &h.farArrivals}
	for _, q := range queues {
		for ; len(*q) > 0 && !(*q)[0].due.After(now); *q = (*q)[1:] {
			h.deliver((*q)[0], now)
		}
	}
	for _, q := range queues {
		if len(*q) > 0 && (*q)[0].due.Before(next) {
			next = (*q)[0].due
		}
	}
	return next, nil
}
