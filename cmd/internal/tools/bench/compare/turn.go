package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

// longSettle multiplies the wait for background work that would otherwise fall into another system's turn.
const longSettle = 4

// turn is what a cluster's stages share within one round.
type turn struct {
	round        int
	restart      time.Duration // zero if there was none
	restartReads deviceReads
	// deviceBytes were written by the saturated stages, which put payloadBytes.
	deviceBytes, payloadBytes int64
	deviceErr                 error
}

// beginTurn waits for the other clusters' background work, and restarts this one if the stage needs that.
func (s *side) beginTurn(ctx context.Context, st stage, round int) error {
	if s.turn.round != round {
		s.turn = turn{round: round}
	}
	if st.passive {
		return nil
	}
	if err := s.awaitOthers(ctx, longSettle*s.Settle); err != nil {
		return err
	}
	began := time.Now()
	if err := s.readFiles(ctx); err != nil {
		return err
	}
	if took := time.Since(began); took >= time.Second {
		s.note(fmt.Sprintf("files read in %.1f s", took.Seconds()))
	}
	if !st.restarted || s.turn.restart > 0 {
		return nil
	}
	err := s.kill()
	if err != nil {
		return err
	}
	before := readCounter{s.endedReads, time.Now()}
	s.turn.restart, err = s.restart(ctx)
	if err != nil {
		return err
	}
	s.turn.restartReads = s.readCounter().since(before)
	return s.settle(ctx, s.Settle)
}

// countDeviceBytes adds what the device writes during work to the turn. Without a device counter,
// only the stage that reports it fails.
func (s *side) countDeviceBytes(work func() error) error {
	before, errBefore := deviceWritten(s.dir)
	err := work()
	after, errAfter := deviceWritten(s.dir)
	s.turn.deviceBytes += after - before
	s.turn.deviceErr = cmp.Or(s.turn.deviceErr, errBefore, errAfter)
	return err
}

// settle waits, for at most limit, until the servers have finished background work such as LSM compaction.
func (s *servers) settle(ctx context.Context, limit time.Duration) error {
	return s.awaitIdle(ctx, limit, max(s.nodes/3, 1), func() (time.Duration, error) {
		u, err := s.usage()
		return u.cpu, err
	})
}

// awaitOthers is settle for the clusters that run beside this one.
func (s *servers) awaitOthers(ctx context.Context, limit time.Duration) error {
	clusters := 0
	for _, other := range s.others {
		clusters += max(other.nodes/3, 1)
	}
	if clusters == 0 {
		return nil
	}
	return s.awaitIdle(ctx, limit, clusters, func() (time.Duration, error) { return s.othersCPU(), nil })
}

// awaitIdle allows for the heartbeats of so many clusters of three nodes.
func (s *servers) awaitIdle(ctx context.Context, limit time.Duration, clusters int, cpu func() (time.Duration, error)) error {
	const interval, idle = 300 * time.Millisecond, 40 * time.Millisecond
	last := -time.Hour
	for end := time.Now().Add(limit); time.Now().Before(end); {
		used, err := cpu()
		if err != nil || used-last <= time.Duration(clusters)*idle {
			return err
		}
		last = used
		if err := backoff.Sleep(ctx, interval); err != nil {
			return err
		}
	}
	s.note(fmt.Sprintf("not idle after %s; continuing", limit))
	return nil
}

// cachedFiles lists what a cluster reads through the page cache. That includes etcd's WAL, all of which it reads
// at a restart. Braid reads its own from the device.
func (s *servers) cachedFiles() (paths []string, err error) {
	err = filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			paths = append(paths, path)
		} else if err == nil && d.IsDir() && d.Name() == "wal" && !s.system.isEtcd() {
			return fs.SkipDir
		} else if errors.Is(err, fs.ErrNotExist) && path != s.dir {
			return nil
		}
		return err
	})
	return paths, err
}

// readFiles brings a cluster's files back into the page cache. Other systems' turns displace them, and some virtual
// machines evict idle pages within a minute. A running cluster may delete files meanwhile.
func (s *servers) readFiles(ctx context.Context) error {
	paths, err := s.cachedFiles()
	if err != nil {
		return err
	}
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	return bench.Each(ctx, 8, int64(len(paths)), func(ctx context.Context, _ int, n int64) error {
		f, err := os.Open(paths[n])
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		defer f.Close()
		// Sendfile copies nothing, so cached files take almost no time.
		for sent := 1; sent != 0 && ctx.Err() == nil; {
			sent, err = syscall.Sendfile(int(null.Fd()), int(f.Fd()), nil, 16*mib)
			if err != nil && err != syscall.EINTR {
				return fmt.Errorf("failed to read %s: %w", paths[n], err)
			}
		}
		return nil
	})
}
