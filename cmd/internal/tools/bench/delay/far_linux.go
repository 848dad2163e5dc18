package delay

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// markFar marks those connections that lead to the far server, or that it has dialed. All servers share one address,
// so only the dialing socket's owner tells them apart.
func (h *helper) markFar(streams []*stream) error {
	owned, err := socketsOf(h.far.PID)
	if err != nil {
		return fmt.Errorf("failed to list the sockets of the far server: %w", err)
	}
	for _, s := range streams {
		if s.listener == 0 {
			continue
		}
		relay, err := localPort(s.listener)
		if err != nil {
			return err
		}
		dialed := owned[ports{s.dialerPort, relay}]
		if dialed {
			h.stats.FarDialed++
		}
		s.far = dialed || s.listener == syncFD+1+int(h.far.Peer)
		s.reverse.far = s.far
	}
	return nil
}

func localPort(fd int) (int, error) {
	addr, err := unix.Getsockname(fd)
	if err != nil {
		return 0, os.NewSyscallError("getsockname", err)
	}
	return addr.(*unix.SockaddrInet4).Port, nil
}

// ports identify a TCP socket on loopback.
type ports struct{ local, remote int }

// socketsOf returns the TCP sockets of a process, or none if it has exited.
func socketsOf(pid int64) (map[ports]bool, error) {
	dir := "/proc/" + strconv.FormatInt(pid, 10) + "/fd"
	fds, err := os.ReadDir(dir)
	if err != nil {
		return nil, unlessGone(err)
	}
	files := map[string]bool{}
	for _, fd := range fds {
		target, err := os.Readlink(filepath.Join(dir, fd.Name()))
		if err := unlessGone(err); err != nil {
			return nil, err
		}
		files[target] = true
	}
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return nil, err
	}
	sockets := map[ports]bool{}
	for line := range strings.Lines(string(table)) {
		const local, remote, inode = 1, 2, 9 // columns, as in proc_net(5)
		f := strings.Fields(line)
		if len(f) <= inode || !files["socket:["+f[inode]+"]"] {
			continue
		}
		var p ports
		var address uint32
		if _, err := fmt.Sscanf(f[local]+" "+f[remote], "%x:%x %x:%x", &address, &p.local, &address, &p.remote); err != nil {
			return nil, fmt.Errorf("unexpected line in /proc/net/tcp: %q: %w", line, err)
		}
		sockets[p] = true
	}
	return sockets, nil
}

// unlessGone drops the errors of a descriptor that was closed and of a process that is exiting, whose files belong to root.
func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}
