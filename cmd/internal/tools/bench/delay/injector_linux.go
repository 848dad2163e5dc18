package delay

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// Check reports why delays are not available on this machine.
func Check() error {
	t, err := newFilteredThread()
	if err != nil {
		return err
	}
	return t.close()
}

// Injector delays one cluster. Its methods must not be called concurrently.
type Injector struct {
	// Relays are the addresses that the servers must advertise, in the order of Start's peers.
	Relays []string
	PID    int // of the helper

	delays    Delays
	moved     bool
	thread    *filteredThread
	helper    *exec.Cmd
	requests  io.WriteCloser
	responses io.Reader
}

// Start runs the helper, a command that passes its further arguments to Serve. peers are the loopback addresses on
// which the servers listen for each other.
func Start(helper []string, d Delays, peers []string) (_ *Injector, err error) {
	in := &Injector{delays: d}
	if in.thread, err = newFilteredThread(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("failed to start the delay helper: %w", err), in.thread.close())
		}
	}()
	cmd := exec.Command(helper[0], slices.Concat(helper[1:], []string{d.Sync.String(), d.RoundTrip.String()}, peers)...)
	// Ctrl-C must not end it before the servers. It exits when its input closes.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Stderr, cmd.ExtraFiles = os.Stderr, []*os.File{in.thread.listener}
	for range peers {
		l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return nil, err
		}
		defer l.Close()
		f, err := l.File()
		if err != nil {
			return nil, err
		}
		defer f.Close()
		cmd.ExtraFiles, in.Relays = append(cmd.ExtraFiles, f), append(in.Relays, l.Addr().String())
	}
	if in.requests, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if in.responses, err = cmd.StdoutPipe(); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	in.helper, in.PID = cmd, cmd.Process.Pid
	return in, nil
}

// Do calls start on a thread whose child processes have delayed syncs.
func (in *Injector) Do(start func() error) error { return in.thread.do(start) }

// Stats asks the helper for its totals.
func (in *Injector) Stats() (Stats, error) { return in.request(Far{}) }

// MoveAway lengthens the connections to and from one server, both those that are open and later ones. It cannot be
// undone or repeated, because chunks with a shorter delay would overtake the others.
func (in *Injector) MoveAway(far Far) (Stats, error) {
	if in.moved {
		return Stats{}, errors.New("a server is far away already")
	}
	if err := in.delays.ValidateFar(far.RoundTrip); err != nil {
		return Stats{}, err
	}
	in.moved = true
	return in.request(far)
}

func (in *Injector) request(far Far) (s Stats, err error) {
	if err = binary.Write(in.requests, binary.NativeEndian, far); err == nil {
		err = binary.Read(in.responses, binary.NativeEndian, &s)
	}
	if err != nil {
		return s, fmt.Errorf("the delay helper does not respond: %w", err)
	}
	return s, nil
}

// Close ends the helper. The syncs of servers that still run then fail.
func (in *Injector) Close() error {
	if err := errors.Join(in.requests.Close(), in.helper.Wait(), in.thread.close()); err != nil {
		return fmt.Errorf("delay helper: %w", err)
	}
	return nil
}
