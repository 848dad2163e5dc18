package changes

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"
	"time"

	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// SpoolOptions bound what a stream reads ahead. When the spool is full, the stream stops reading.
type SpoolOptions struct {
	// MemoryBytes is kept in memory. The default is 32 MiB.
	MemoryBytes int
	// Dir, if set, takes the rest. It is created when needed. A killed process leaves files in it.
	Dir string
	// Free returns the bytes that may still be written to Dir. Nil means no limit.
	Free func() (uint64, error)
}

// reserveBytes stay free on the disk, for those who cannot wait.
const reserveBytes = 256 << 20

// spool is a queue of revisions with one writer and one reader.
type spool struct {
	o            SpoolOptions
	filled, room chan struct{}

	mu     sync.Mutex
	chunks []*chunk
	memory int
	err    error // follows the last chunk
}

// chunk is consecutive revisions, in memory or in a file.
type chunk struct {
	list  []Revision
	bytes int
	path  string
	sum   uint32
}

// spoolError is a failure of the local disk.
type spoolError struct{ err error }

func (e *spoolError) Error() string { return "failed to spool the source's changes: " + e.err.Error() }
func (e *spoolError) Unwrap() error { return e.err }

func newSpool(o SpoolOptions) *spool {
	o.MemoryBytes = cmp.Or(o.MemoryBytes, 32<<20)
	return &spool{o: o, filled: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// put adds all of list, or after an error of ctx nothing.
func (s *spool) put(ctx context.Context, list []Revision) error {
	if len(list) == 0 {
		return nil
	}
	for {
		if added, err := s.add(list); err != nil {
			return &spoolError{err}
		} else if added {
			task.Wake(s.filled)
			return nil
		}
		select {
		case <-s.room:
		case <-time.After(time.Second): // for disk space
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add appends to the last chunk. When that is full and memory is too, it goes to a file first.
func (s *spool) add(list []Revision) (added bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var tail *chunk
	if n := len(s.chunks); n > 0 && s.chunks[n-1].path == "" {
		tail = s.chunks[n-1]
	}
	if tail != nil && tail.bytes >= s.o.MemoryBytes/8 {
		if s.memory >= s.o.MemoryBytes {
			if written, err := s.write(tail); !written {
				return false, err
			}
		}
		tail = nil
	}
	if tail == nil {
		tail = &chunk{}
		s.chunks = append(s.chunks, tail)
	}
	for i := range list {
		size := list[i].Size()
		tail.list, tail.bytes, s.memory = append(tail.list, list[i]), tail.bytes+size, s.memory+size
	}
	return true, nil
}

func (s *spool) write(c *chunk) (written bool, err error) {
	if s.o.Dir == "" {
		return false, nil
	}
	if s.o.Free != nil {
		if free, err := s.o.Free(); err != nil || free < reserveBytes+uint64(c.bytes) {
			return false, err
		}
	}
	if err := os.MkdirAll(s.o.Dir, 0o700); err != nil {
		return false, err
	}
	f, err := os.CreateTemp(s.o.Dir, "spool-*")
	if err != nil {
		return false, err
	}
	data := encodeChunk(c)
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err != nil {
		return false, errors.Join(err, os.Remove(f.Name()))
	}
	c.list, c.path, c.sum = nil, f.Name(), crc32.ChecksumIEEE(data)
	s.memory -= c.bytes
	return true, nil
}

func (s *spool) read(c *chunk) error {
	data, err := os.ReadFile(c.path)
	if err != nil {
		return err
	}
	if crc32.ChecksumIEEE(data) != c.sum {
		return fmt.Errorf("%s is damaged", c.path)
	}
	if c.list, err = decodeChunk(data); err != nil {
		return err
	}
	if err := os.Remove(c.path); err != nil {
		return err
	}
	c.path = ""
	s.memory += c.bytes
	return nil
}

// end makes take fail once the spool is empty.
func (s *spool) end(err error) {
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	task.Wake(s.filled)
}

func (s *spool) take(ctx context.Context, bytesMax int) ([]Revision, error) {
	for {
		if list, err := s.remove(bytesMax); len(list) > 0 || err != nil {
			task.Wake(s.room)
			return list, err
		}
		select {
		case <-s.filled:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *spool) remove(bytesMax int) ([]Revision, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.chunks) == 0 {
		return nil, s.err
	}
	c := s.chunks[0]
	if c.path != "" {
		if err := s.read(c); err != nil {
			return nil, &spoolError{err}
		}
	}
	n, bytes := 1, c.list[0].Size()
	for ; n < len(c.list); n++ {
		size := c.list[n].Size()
		if bytes+size > bytesMax {
			break
		}
		bytes += size
	}
	list := append([]Revision(nil), c.list[:n]...)
	clear(c.list[:n])
	c.list, c.bytes, s.memory = c.list[n:], c.bytes-bytes, s.memory-bytes
	if len(c.list) == 0 {
		s.chunks[0], s.chunks = nil, s.chunks[1:]
	}
	return list, nil
}

func (s *spool) close() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.chunks {
		if c.path != "" {
			err = errors.Join(err, os.Remove(c.path))
		}
	}
	s.chunks = nil
	return err
}

func encodeChunk(c *chunk) []byte {
	b := binary.AppendUvarint(make([]byte, 0, c.bytes), uint64(len(c.list)))
	for _, r := range c.list {
		b = binary.AppendVarint(binary.AppendVarint(b, int64(r.Number)), r.Seen.UnixNano())
		b = binary.AppendUvarint(b, uint64(len(r.Versions)))
		for _, v := range r.Versions {
			for _, n := range [...]int64{v.Sub, int64(v.Create), v.Version, v.Lease} {
				b = binary.AppendVarint(b, n)
			}
			b = pdpb.AppendBytes(pdpb.AppendBytes(b, v.Key), v.Value)
		}
	}
	return b
}

func decodeChunk(data []byte) ([]Revision, error) {
	d := pdpb.NewDec(data)
	list := make([]Revision, d.Len(3))
	for i := range list {
		r := &list[i]
		r.Number, r.Seen, r.Versions = mvcc.Revision(d.Varint()), time.Unix(0, d.Varint()), make([]mvcc.Version, d.Len(6))
		for j := range r.Versions {
			r.Versions[j] = mvcc.Version{Mod: r.Number, Sub: d.Varint(), Create: mvcc.Revision(d.Varint()), Version: d.Varint(), Lease: d.Varint(), Key: d.Bytes(), Value: d.Bytes()}
		}
	}
	return list, d.Done()
}
