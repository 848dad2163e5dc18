// Package spool is a queue with one writer and one reader that overflows to disk. Its files have no names, so nothing
// outlasts the process.
package spool

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"
	"time"

	"braid/cmd/internal/base/task"
	"braid/internal/extsort"
)

// ReserveBytes stay free on the disk, for those who cannot wait.
const ReserveBytes = 256 << 20

var (
	// ErrFull means that the writer has to wait for the reader, or for disk space.
	ErrFull = fmt.Errorf("the spool is full, and its directory has less than %d MiB free", ReserveBytes>>20)
	// ErrDisk wraps a failure of the local disk.
	ErrDisk = errors.New("failed to spool the source's changes")
)

// Options bound a queue.
type Options struct {
	// MemoryBytes is about how much is kept in memory.
	MemoryBytes int
	// Dir, if set, takes the rest. It is created when needed.
	Dir string
	// Free returns the bytes that may still be written to Dir. Nil means no limit.
	Free func() (uint64, error)
}

// Codec moves items to disk and back. What Pack returns as kept stays in memory, and is passed to Unpack.
type Codec[T any] struct {
	Size   func(*T) int
	Pack   func(list []T) (data []byte, kept []T)
	Unpack func(data []byte, kept []T) ([]T, error)
}

// Queue is a spool of items.
type Queue[T any] struct {
	Options
	codec        Codec[T]
	fileBytes    int64 // a file of this size takes no more chunks, because its space returns only when all are read
	filled, room chan struct{}

	mu            sync.Mutex
	chunks        []*chunk[T]
	open          *chunk[T] // the last, if it takes more items
	file          *file     // takes the next chunk
	bytes, memory int
	err           error // follows the last chunk
}

// chunk is consecutive items, in memory or in a file.
type chunk[T any] struct {
	list  []T
	bytes int

	file   *file
	offset int64
	size   int
	sum    uint32
}

type file struct {
	*os.File
	size   int64
	chunks int
}

// New returns a queue that must be closed.
func New[T any](o Options, codec Codec[T]) *Queue[T] {
	return &Queue[T]{Options: o, codec: codec, fileBytes: 256 << 20, filled: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// Add appends items and never waits. The writer bounds the memory by calling MakeRoom.
func (q *Queue[T]) Add(list ...T) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range list {
		if q.open == nil {
			q.open = &chunk[T]{}
			q.chunks = append(q.chunks, q.open)
		}
		size := q.codec.Size(&list[i])
		q.open.list, q.open.bytes, q.bytes, q.memory = append(q.open.list, list[i]), q.open.bytes+size, q.bytes+size, q.memory+size
	}
	task.Wake(q.filled)
}

// Amend changes the last item without changing its size. It returns false if there is none, or if Pack kept none.
func (q *Queue[T]) Amend(change func(last *T)) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.chunks) == 0 {
		return false
	}
	list := q.chunks[len(q.chunks)-1].list
	if len(list) > 0 {
		change(&list[len(list)-1])
	}
	return len(list) > 0
}

// MakeRoom ends the last chunk if that is full. If memory is full too, the chunk goes to disk. After an error, the queue
// is unchanged.
func (q *Queue[T]) MakeRoom() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.open == nil || q.open.bytes < q.MemoryBytes/8 {
		return nil
	}
	if q.memory >= q.MemoryBytes {
		if err := q.write(q.open); errors.Is(err, ErrFull) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %w", ErrDisk, err)
		}
	}
	q.open = nil
	return nil
}

// AwaitReader returns when MakeRoom may succeed.
func (q *Queue[T]) AwaitReader(ctx context.Context) error {
	select {
	case <-q.room:
	case <-time.After(time.Second): // for disk space
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (q *Queue[T]) write(c *chunk[T]) error {
	if q.Dir == "" {
		return ErrFull
	}
	if q.Free != nil {
		if free, err := q.Free(); err != nil {
			return err
		} else if free < ReserveBytes+uint64(c.bytes) {
			return ErrFull
		}
	}
	if q.file == nil || q.file.size >= q.fileBytes {
		if err := os.MkdirAll(q.Dir, 0o700); err != nil {
			return err
		}
		f, err := extsort.TempFile(q.Dir)
		if err != nil {
			return err
		}
		q.file = &file{File: f}
	}
	f := q.file
	f.chunks++
	data, kept := q.codec.Pack(c.list)
	if _, err := f.WriteAt(data, f.size); err != nil {
		return errors.Join(err, q.release(f))
	}
	c.list, c.file, c.offset, c.size, c.sum = kept, f, f.size, len(data), crc32.ChecksumIEEE(data)
	f.size, q.memory = f.size+int64(len(data)), q.memory-c.bytes
	return nil
}

func (q *Queue[T]) read(c *chunk[T]) error {
	f, data := c.file, make([]byte, c.size)
	if _, err := f.ReadAt(data, c.offset); err != nil {
		return err
	}
	if crc32.ChecksumIEEE(data) != c.sum {
		return fmt.Errorf("%s is damaged at offset %d", f.Name(), c.offset)
	}
	list, err := q.codec.Unpack(data, c.list)
	if err != nil {
		return err
	}
	c.list, c.file, q.memory = list, nil, q.memory+c.bytes
	return q.release(f)
}

// release closes a file when its last chunk has left it.
func (q *Queue[T]) release(f *file) error {
	if f.chunks--; f.chunks > 0 {
		return nil
	}
	if q.file == f {
		q.file = nil
	}
	return f.Close()
}

// End makes Take return err once the queue is empty.
func (q *Queue[T]) End(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.err = err
	task.Wake(q.filled)
}

// Take waits for an item, and returns it with as many of the following as fit in bytesMax.
func (q *Queue[T]) Take(ctx context.Context, bytesMax int) ([]T, error) {
	for {
		if list, err := q.remove(bytesMax); len(list) > 0 {
			task.Wake(q.room)
			return list, nil // a failed read is repeated by the next call
		} else if err != nil {
			return nil, err
		}
		select {
		case <-q.filled:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (q *Queue[T]) remove(bytesMax int) (list []T, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.chunks) > 0 {
		c := q.chunks[0]
		if c.file != nil {
			if err := q.read(c); err != nil {
				return list, fmt.Errorf("%w: %w", ErrDisk, err)
			}
		}
		for ; len(c.list) > 0; c.list = c.list[1:] {
			size := q.codec.Size(&c.list[0])
			if bytesMax -= size; bytesMax < 0 && len(list) > 0 {
				return list, nil
			}
			list, c.bytes, q.bytes, q.memory = append(list, c.list[0]), c.bytes-size, q.bytes-size, q.memory-size
			clear(c.list[:1])
		}
		if q.chunks[0], q.chunks = nil, q.chunks[1:]; c == q.open {
			q.open = nil
		}
	}
	return list, q.err
}

// Bytes returns the size of the items that wait.
func (q *Queue[T]) Bytes() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes
}

// Close discards the items that wait.
func (q *Queue[T]) Close() (err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range q.chunks {
		if c.file != nil {
			err = errors.Join(err, q.release(c.file))
		}
	}
	if q.chunks, q.open = nil, nil; err != nil {
		return fmt.Errorf("%w: %w", ErrDisk, err)
	}
	return nil
}
