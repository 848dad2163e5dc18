package delay

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// TestMain also plays the helper and a server that syncs.
func TestMain(m *testing.M) {
	var err error
	switch role := append(os.Args, "")[1]; role {
	case "helper":
		err = Serve(os.Args[2:])
	case "sync":
		var f *os.File
		if f, err = os.Create(os.Args[2]); err == nil {
			err = errors.Join(f.Sync(), unix.Fdatasync(int(f.Fd())))
		}
	default:
		m.Run()
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func start(t *testing.T, d Delays, peers ...string) *Injector {
	t.Helper()
	if err := Check(); err != nil {
		t.Skip(err)
	}
	in, err := Start([]string{os.Args[0], "helper"}, d, peers)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := in.Close(); err != nil {
			t.Error(err)
		}
	})
	return in
}

func TestOnlyChildrenOfDoHaveDelayedSyncs(t *testing.T) {
	in := start(t, Delays{Sync: delayMax})
	sync := func() error { return exec.Command(os.Args[0], "sync", filepath.Join(t.TempDir(), "file")).Run() }
	began := time.Now()
	if err := in.Do(sync); err != nil || time.Since(began) < 2*delayMax {
		t.Errorf("two syncs took %s: %v", time.Since(began), err)
	}
	if err := sync(); err != nil {
		t.Fatal(err)
	}
	if s, err := in.Stats(); err != nil || s.Syncs != 2 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestRelayDelaysAndKeepsTheBytes(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const roundTrip = 20 * time.Millisecond
	in := start(t, Delays{RoundTrip: roundTrip}, l.Addr().String())
	sent := make([]byte, 5*windowBytes)
	rand.Read(sent)
	var g errgroup.Group
	g.Go(func() error { // echoes, and closes right after the last byte
		c, err := l.Accept()
		if err != nil {
			return err
		}
		_, err = io.CopyN(c, c, int64(len(sent)))
		return errors.Join(err, c.Close())
	})
	c, err := net.Dial("tcp", in.Relays[0])
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	first, began := make([]byte, 1), time.Now()
	g.Go(func() error { _, err := c.Write(sent); return err })
	if _, err := c.Read(first); err != nil || time.Since(began) < roundTrip {
		t.Errorf("the first byte took %s: %v", time.Since(began), err)
	}
	rest, err := io.ReadAll(c)
	if err := errors.Join(err, g.Wait()); err != nil || !bytes.Equal(append(first, rest...), sent) {
		t.Errorf("%d of %d bytes returned: %v", 1+len(rest), len(sent), err)
	}
	if s, err := in.Stats(); err != nil || s.Bytes != 2*int64(len(sent)) || s.Held < time.Duration(s.Chunks)*roundTrip/2 {
		t.Errorf("%+v, %v", s, err)
	}
}

func TestFarServer(t *testing.T) {
	for _, c := range []struct {
		name   string
		far    Far
		slow   bool
		dialed int64
	}{
		{"accepts", Far{Peer: 0, PID: int64(os.Getppid())}, true, 0},
		{"dials", Far{Peer: 1, PID: int64(os.Getpid())}, true, 2},
		{"takes no part", Far{Peer: 1, PID: int64(os.Getppid())}, false, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, err := net.Listen("tcp4", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			in := start(t, Delays{}, l.Addr().String(), l.Addr().String())
			connect := func() [2]net.Conn {
				dialed, errDial := net.Dial("tcp", in.Relays[0])
				accepted, errAccept := l.Accept()
				if err := errors.Join(errDial, errAccept); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { dialed.Close(); accepted.Close() })
				return [2]net.Conn{dialed, accepted}
			}
			earlier := connect()
			c.far.RoundTrip = delayMax
			if _, err := in.MoveAway(c.far); err != nil {
				t.Fatal(err)
			}
			for _, ends := range [][2]net.Conn{earlier, connect()} {
				for from := range ends {
					_, errWrite := ends[from].Write([]byte{1})
					_, errRead := ends[1-from].Read(make([]byte, 1))
					if err := errors.Join(errWrite, errRead); err != nil {
						t.Fatal(err)
					}
				}
			}
			s, err := in.Stats()
			if slow := s.Held >= 2*delayMax; err != nil || slow != c.slow || s.FarDialed != c.dialed {
				t.Errorf("after two round trips: %+v, %v", s, err)
			}
			if _, err := in.MoveAway(c.far); err == nil {
				t.Error("a second server was moved away")
			}
		})
	}
}
