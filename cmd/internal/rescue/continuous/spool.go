package continuous

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"sync"

	"braid/cmd/internal/disk/diskspace"
	"braid/cmd/internal/rescue/repository"
	"braid/cmd/internal/task"
)

// reserveBytes stay free in the work directory.
const reserveBytes = 256 << 20

// spool is a queue of updates with one writer and one reader. Beyond memoryMax, their segments go to a file that has
// no name: after a crash, the source has them. When that fails too, the writer waits.
type spool struct {
	memoryMax int
	free      func() (uint64, error)
	filled    chan struct{}

	mu     sync.Mutex
	queue  []spooled
	memory int
	file   *os.File
	// written and stored are the file's length, and how much of it is unread.
	written, stored int64
	ended           bool
}

// spooled has no segment if that is in the file.
type spooled struct {
	repository.Update
	offset int64
	size   int
	sum    uint32
}

func newSpool(file *os.File, dir string) *spool {
	return &spool{memoryMax: 16 << 20, free: func() (uint64, error) { return freeBytes(dir) }, file: file, filled: make(chan struct{}, 1)}
}

func freeBytes(dir string) (uint64, error) {
	status, err := diskspace.Assess(dir)
	return uint64(max(status.Available-reserveBytes, 0)), err
}

func (s *spool) put(u repository.Update) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.queue); n > 0 && len(u.Segment) == 0 {
		s.queue[n-1].Tip = u.Tip
		return
	}
	s.queue, s.memory = append(s.queue, spooled{Update: u, size: len(u.Segment)}), s.memory+len(u.Segment)
	task.Wake(s.filled)
}

// awaitRoom returns when the memory is within its limit. It reports why it has to wait.
func (s *spool) awaitRoom(ctx context.Context, warn func(string, error)) error {
	for ctx.Err() == nil {
		err := s.spill()
		if err == nil {
			return nil
		}
		warn("failed to spool; the source is not read until the repository has caught up", err)
		if err := task.Sleep(ctx, tick); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// spill moves the newest segments to the file.
func (s *spool) spill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.queue) - 1; s.memory > s.memoryMax; i-- {
		u := &s.queue[i]
		if len(u.Segment) == 0 {
			continue
		}
		if free, err := s.free(); err != nil {
			return err
		} else if free < uint64(u.size) {
			return fmt.Errorf("the work directory has less than %d MiB free", reserveBytes>>20)
		}
		if _, err := s.file.WriteAt(u.Segment, s.written); err != nil {
			return err
		}
		u.offset, u.sum, u.Segment = s.written, crc32.ChecksumIEEE(u.Segment), nil
		s.written, s.stored, s.memory = s.written+int64(u.size), s.stored+int64(u.size), s.memory-u.size
	}
	return nil
}

// take waits for updates, and returns about bytesMax of them. It returns none when the spool has ended.
func (s *spool) take(ctx context.Context, bytesMax int) ([]repository.Update, error) {
	for {
		if updates, ended, err := s.remove(bytesMax); len(updates) > 0 || ended || err != nil {
			return updates, err
		}
		select {
		case <-s.filled:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *spool) remove(bytesMax int) (updates []repository.Update, ended bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for bytes := 0; len(s.queue) > 0 && bytes < bytesMax; {
		u := s.queue[0]
		if len(u.Segment) == u.size {
			s.memory -= u.size
		} else if u.Segment, err = s.read(u); err != nil {
			return nil, false, fmt.Errorf("failed to read the spool: %w", err)
		}
		s.queue[0], s.queue = spooled{}, s.queue[1:]
		updates, bytes = append(updates, u.Update), bytes+u.size
	}
	return updates, s.ended, nil
}

func (s *spool) read(u spooled) ([]byte, error) {
	data := make([]byte, u.size)
	if _, err := s.file.ReadAt(data, u.offset); err != nil {
		return nil, err
	}
	if crc32.ChecksumIEEE(data) != u.sum {
		return nil, fmt.Errorf("wrong checksum at offset %d", u.offset)
	}
	if s.stored -= int64(u.size); s.stored > 0 {
		return data, nil
	}
	s.written = 0
	return data, s.file.Truncate(0)
}

func (s *spool) bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(s.memory) + s.stored
}

// end says that no update follows.
func (s *spool) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	task.Wake(s.filled)
}

func (s *spool) close() error { return s.file.Close() }
