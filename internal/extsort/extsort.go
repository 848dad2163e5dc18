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
	"os"
	"slices"
)

const (
	defaultMemoryBytes = 16 << 20
	defaultFanIn       = 16
)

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
	// FanIn is how many sorted runs of one size are merged into one. More runs take more memory, and rewrite the records
	// less often. The default is 16.
	FanIn int
	// CheckRoom, if set, is called before each MemoryBytes that are written to Dir. Its error stops the write.
	CheckRoom func() error
	// Step, if set, is told the size of each key that is compared and each record that is written. It may sleep, and its
	// error stops the work.
	Step func(bytes int) error

	data   []byte
	slots  []slot
	levels []level // the smallest runs first
	value  []byte  // reused by AddVersion
}

// slot locates a record in data.
type slot struct{ key, value, end int }

const slotBytes = 24

// level holds the sorted runs of one size in one file, oldest first. They are older than those of lower levels.
type level struct {
	file *os.File // nil before the first run
	runs []*io.SectionReader
	end  int64
}

// Add copies a record.
func (s *Sorter) Add(ctx context.Context, key, value []byte) error {
	at := len(s.data)
	s.data = append(append(s.data, key...), value...)
	s.slots = append(s.slots, slot{at, at + len(key), len(s.data)})
	if len(s.data)+slotBytes*len(s.slots) < s.memoryBytes() {
		return nil
	}
	// The memory is merged with every level that it completes, into one run of the next level.
	full := 0
	for full < len(s.levels) && len(s.levels[full].runs) >= cmp.Or(s.FanIn, defaultFanIn)-1 {
		full++
	}
	if full == len(s.levels) {
		s.levels = append(s.levels, level{})
	}
	if err := s.appendRun(&s.levels[full], s.merge(ctx, s.levels[:full])); err != nil {
		return fmt.Errorf("failed to sort in %s: %w", s.Dir, err)
	}
	s.data, s.slots = s.data[:0], s.slots[:0]
	return clearLevels(s.levels[:full])
}

func (s *Sorter) memoryBytes() int { return cmp.Or(s.MemoryBytes, defaultMemoryBytes) }

// All yields the records in order. Each is valid until the next.
func (s *Sorter) All(ctx context.Context) iter.Seq2[Record, error] { return s.merge(ctx, s.levels) }

// Close releases the files and the memory, and leaves the sorter empty.
func (s *Sorter) Close() error {
	err := clearLevels(s.levels)
	s.levels, s.data, s.slots = nil, nil, nil
	return err
}

func clearLevels(levels []level) (err error) {
	for _, l := range levels {
		if l.file != nil {
			err = errors.Join(err, l.file.Close())
		}
	}
	clear(levels)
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

// appendRun writes sorted records to a level. After an error the level has the same runs as before.
func (s *Sorter) appendRun(l *level, records iter.Seq2[Record, error]) (err error) {
	if l.file == nil {
		l.file, err = TempFile(s.Dir)
		if err != nil {
			return err
		}
	}
	w := bufio.NewWriterSize(io.NewOffsetWriter(l.file, l.end), 256<<10)
	var buf []byte
	var size, checked int64 // bytes that were written, and that CheckRoom has allowed
	for r, err := range records {
		if err != nil {
			return err
		}
		if s.CheckRoom != nil && size >= checked {
			if err := s.CheckRoom(); err != nil {
				return err
			}
			checked = size + int64(s.memoryBytes())
		}
		buf = binary.AppendUvarint(binary.AppendUvarint(buf[:0], uint64(len(r.Key))), uint64(len(r.Value)))
		buf = append(append(buf, r.Key...), r.Value...)
		if _, err := w.Write(buf); err != nil {
			return err
		}
		if err := s.step(len(buf)); err != nil {
			return err
		}
		size += int64(len(buf))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	l.runs = append(l.runs, io.NewSectionReader(l.file, l.end, size))
	l.end += size
	return nil
}

// cursor is a position in sorted records. next returns io.EOF at their end.
type cursor struct {
	Record
	age  int
	next func() (Record, error)
}

func (s *Sorter) step(bytes int) error {
	if s.Step == nil {
		return nil
	}
	return s.Step(bytes)
}

func (s *Sorter) readMemory() func() (Record, error) {
	var stopped error
	slices.SortFunc(s.slots, func(a, b slot) int {
		if stopped == nil {
			stopped = s.step(a.value - a.key)
		}
		return cmp.Or(bytes.Compare(s.data[a.key:a.value], s.data[b.key:b.value]), cmp.Compare(a.key, b.key), cmp.Compare(a.end, b.end))
	})
	rest := s.slots
	return func() (Record, error) {
		if stopped != nil || len(rest) == 0 {
			return Record{}, cmp.Or(stopped, io.EOF)
		}
		at := rest[0]
		rest = rest[1:]
		return Record{s.data[at.key:at.value:at.value], s.data[at.value:at.end:at.end]}, nil
	}
}

func readRun(run *io.SectionReader) func() (Record, error) {
	r := bufio.NewReaderSize(io.NewSectionReader(run.Outer()), 32<<10)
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

// merge yields the records of some levels and of the memory.
func (s *Sorter) merge(ctx context.Context, levels []level) iter.Seq2[Record, error] {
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
		var runs []*io.SectionReader // oldest first
		for _, l := range slices.Backward(levels) {
			runs = append(runs, l.runs...)
		}
		err := advance(&cursor{age: len(runs), next: s.readMemory()})
		for i, run := range runs {
			err = cmp.Or(err, advance(&cursor{age: i, next: readRun(run)}))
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
