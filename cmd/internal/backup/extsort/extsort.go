// Package extsort sorts more records than fit in memory. Its files have no names, so a killed process leaves none.
package extsort

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"slices"
)

// fanIn is how many files of one size are merged into one.
const fanIn = 16

// Record is a key with a value.
type Record struct{ Key, Value []byte }

// Sorter orders records by key, and those with equal keys as they were added. It must be closed.
type Sorter struct {
	// Dir takes the temporary files.
	Dir string
	// LastOnly keeps only the last record of each key.
	LastOnly bool
	// MemoryBytes is sorted at a time. The default is 16 MiB.
	MemoryBytes int

	data  []byte
	slots []slot
	runs  []run  // oldest first
	value []byte // reused by AddVersion
}

// slot locates a record in data.
type slot struct{ key, value, end int }

const slotBytes = 24

// run is a sorted file.
type run struct {
	file  *os.File
	level int
}

// Add copies a record.
func (s *Sorter) Add(ctx context.Context, key, value []byte) error {
	at := len(s.data)
	s.data = append(append(s.data, key...), value...)
	s.slots = append(s.slots, slot{at, at + len(key), len(s.data)})
	if len(s.data)+slotBytes*len(s.slots) < cmp.Or(s.MemoryBytes, 16<<20) {
		return nil
	}
	// The newest runs join this one whenever that completes a level.
	level, first := 0, len(s.runs)
	for ; first >= fanIn-1 && s.runs[first-fanIn+1].level == level; level++ {
		first -= fanIn - 1
	}
	f, err := s.write(s.merge(ctx, s.runs[first:]))
	if err != nil {
		return fmt.Errorf("failed to sort in %s: %w", s.Dir, err)
	}
	err = closeRuns(s.runs[first:])
	s.runs, s.data, s.slots = append(s.runs[:first], run{f, level}), s.data[:0], s.slots[:0]
	return err
}

// All yields the records in order. Each is valid until the next.
func (s *Sorter) All(ctx context.Context) iter.Seq2[Record, error] { return s.merge(ctx, s.runs) }

// Close releases the files and the memory.
func (s *Sorter) Close() error {
	err := closeRuns(s.runs)
	s.runs, s.data, s.slots = nil, nil, nil
	return err
}

func closeRuns(runs []run) (err error) {
	for _, r := range runs {
		err = errors.Join(err, r.file.Close())
	}
	return err
}

// TempFile creates a file that disappears when it is closed.
func TempFile(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "braid-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (s *Sorter) write(records iter.Seq2[Record, error]) (*os.File, error) {
	f, err := TempFile(s.Dir)
	if err != nil {
		return nil, err
	}
	w := bufio.NewWriterSize(f, 256<<10)
	var buf []byte
	for r, err := range records {
		if err == nil {
			buf = binary.AppendUvarint(binary.AppendUvarint(buf[:0], uint64(len(r.Key))), uint64(len(r.Value)))
			buf = append(append(buf, r.Key...), r.Value...)
			_, err = w.Write(buf)
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
	}
	if err := w.Flush(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// cursor is a position in sorted records. next returns io.EOF at their end.
type cursor struct {
	Record
	age  int
	next func() (Record, error)
}

func (s *Sorter) readMemory() func() (Record, error) {
	slices.SortFunc(s.slots, func(a, b slot) int {
		return cmp.Or(bytes.Compare(s.data[a.key:a.value], s.data[b.key:b.value]), cmp.Compare(a.key, b.key), cmp.Compare(a.end, b.end))
	})
	rest := s.slots
	return func() (Record, error) {
		if len(rest) == 0 {
			return Record{}, io.EOF
		}
		at := rest[0]
		rest = rest[1:]
		return Record{s.data[at.key:at.value:at.value], s.data[at.value:at.end:at.end]}, nil
	}
}

func readFile(f *os.File) func() (Record, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, math.MaxInt64), 64<<10)
	var buf []byte
	return func() (Record, error) {
		key, err := binary.ReadUvarint(r)
		if err != nil {
			return Record{}, err
		}
		value, err := binary.ReadUvarint(r)
		if err == nil {
			buf = slices.Grow(buf[:0], int(key+value))[:key+value]
			_, err = io.ReadFull(r, buf)
		}
		if err != nil {
			return Record{}, fmt.Errorf("failed to read a temporary file: %v", err) // not wrapped: io.EOF is the end
		}
		return Record{buf[:key:key], buf[key:]}, nil
	}
}

// merge yields the records of some runs and of the memory.
func (s *Sorter) merge(ctx context.Context, runs []run) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		var open []*cursor // by key, then by age
		advance := func(c *cursor) (err error) {
			if c.Record, err = c.next(); errors.Is(err, io.EOF) {
				return nil
			}
			i, _ := slices.BinarySearchFunc(open, c, func(a, b *cursor) int { return cmp.Or(bytes.Compare(a.Key, b.Key), a.age-b.age) })
			open = slices.Insert(open, i, c)
			return err
		}
		err := advance(&cursor{age: len(runs), next: s.readMemory()})
		for i, r := range runs {
			err = cmp.Or(err, advance(&cursor{age: i, next: readFile(r.file)}))
		}
		var r Record
		for err == nil && len(open) > 0 {
			c := open[0]
			open = slices.Delete(open, 0, 1)
			r.Key, r.Value = append(r.Key[:0], c.Key...), append(r.Value[:0], c.Value...)
			err = cmp.Or(advance(c), ctx.Err())
			replaced := s.LastOnly && len(open) > 0 && bytes.Equal(open[0].Key, r.Key)
			if err == nil && !replaced && !yield(r, nil) {
				return
			}
		}
		if err != nil {
			yield(Record{}, err)
		}
	}
}
