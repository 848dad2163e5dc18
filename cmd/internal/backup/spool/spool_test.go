package spool

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

func newQueue(t *testing.T, o Options) *Queue[[]byte] {
	q := New(o, Codec[[]byte]{
		Size:   func(b *[]byte) int { return len(*b) },
		Pack:   func(list [][]byte) ([]byte, [][]byte) { return bytes.Join(list, []byte{0}), nil },
		Unpack: func(data []byte, _ [][]byte) ([][]byte, error) { return bytes.Split(data, []byte{0}), nil },
	})
	t.Cleanup(func() { check(t, q.Close()) })
	return q
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const itemMax = 70

func item(n int) []byte { return bytes.Repeat([]byte{byte(1 + n%255)}, 1+n%itemMax) }

// fill adds items until there is no room, or some are on disk.
func fill(q *Queue[[]byte]) (n int, err error) {
	for ; err == nil && q.file == nil; n++ {
		q.Add(item(n))
		err = q.MakeRoom()
	}
	return n, err
}

func TestItemsPassThroughDiskInOrder(t *testing.T) {
	q := newQueue(t, Options{MemoryBytes: 800, Dir: filepath.Join(t.TempDir(), "new")})
	q.fileBytes = 1000
	put, taken, files := 0, 0, map[*file]bool{}
	take := func(bytesMax int) error {
		list, err := q.Take(t.Context(), bytesMax)
		for _, b := range list {
			if !bytes.Equal(b, item(taken)) {
				t.Fatalf("item %d is %v", taken, b)
			}
			taken, bytesMax = taken+1, bytesMax-len(b)
		}
		if bytesMax < 0 && len(list) > 1 || taken < put && len(item(taken)) <= bytesMax {
			t.Fatalf("took %d items, with %d bytes to spare", len(list), bytesMax)
		}
		return err
	}
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range 6000 {
		if readerIsSlow := i/1000%2 == 0; taken < put && (rng.IntN(8) == 0 || !readerIsSlow && rng.IntN(2) == 0) {
			check(t, take(rng.IntN(400)))
		} else {
			check(t, q.MakeRoom())
			q.Add(item(put))
			put++
		}
		// The open chunk and the one being read come on top of the limit.
		if files[q.file] = true; q.memory > q.MemoryBytes+3*(q.MemoryBytes/8+itemMax) {
			t.Fatalf("%d bytes in memory", q.memory)
		}
	}
	if names, err := os.ReadDir(q.Dir); err != nil || len(names) > 0 {
		t.Errorf("the directory has %v; %v", names, err)
	}
	for q.End(io.EOF); taken < put; {
		check(t, take(400))
	}
	if err := take(400); err != io.EOF || q.Bytes() != 0 || q.memory != 0 || len(files) < 10 {
		t.Errorf("%v with %d bytes left, %d in memory, after %d files", err, q.Bytes(), q.memory, len(files))
	}
	for f := range files {
		if f != nil && !errors.Is(f.Close(), os.ErrClosed) {
			t.Fatal("a file that was read still holds its space")
		}
	}
}

func TestWriterWaitsWithoutLosingItems(t *testing.T) {
	notDir := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(notDir, nil, 0o600))
	for name, tc := range map[string]struct {
		Options
		want error
	}{
		"no directory":  {Options{}, ErrFull},
		"only reserve":  {Options{Dir: t.TempDir(), Free: func() (uint64, error) { return ReserveBytes, nil }}, ErrFull},
		"unknown space": {Options{Dir: t.TempDir(), Free: func() (uint64, error) { return 0, io.ErrNoProgress }}, ErrDisk},
		"not writable":  {Options{Dir: notDir}, ErrDisk},
	} {
		tc.MemoryBytes = 800
		q := newQueue(t, tc.Options)
		n, err := fill(q)
		if !errors.Is(err, tc.want) {
			t.Errorf("%s: %v", name, err)
		}
		if list, err := q.Take(t.Context(), 1<<20); len(list) != n || errors.Join(err, q.AwaitReader(t.Context()), q.MakeRoom()) != nil {
			t.Errorf("%s: took %d of %d; %v", name, len(list), n, err)
		}
	}
}

func TestDamageFollowsTheIntactItems(t *testing.T) {
	q := newQueue(t, Options{MemoryBytes: 800, Dir: t.TempDir()})
	n, err := fill(q)
	check(t, err)
	f := q.file
	_, err = f.WriteAt([]byte{255}, 0)
	check(t, err)
	q.Add(item(n))
	if list, err := q.Take(t.Context(), 1<<20); err != nil || len(list) == 0 || len(list) >= n {
		t.Errorf("took %d of %d; %v", len(list), n, err)
	}
	if list, err := q.Take(t.Context(), 1<<20); !errors.Is(err, ErrDisk) || len(list) > 0 {
		t.Errorf("took %d; %v", len(list), err)
	}
	if check(t, q.Close()); !errors.Is(f.Close(), os.ErrClosed) {
		t.Error("the file is still open")
	}
}
