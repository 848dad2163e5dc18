package extsort

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
)

func TestSortsLikeAStableSort(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := Sorter{Dir: t.TempDir(), LastOnly: seed%2 == 0, MemoryBytes: 30 << (seed / 2 * 2)}
		var want, got []Record
		for i := range rng.IntN(1200) {
			r := Record{fmt.Append(nil, rng.IntN(300)), fmt.Append(nil, i)}
			if err := s.Add(t.Context(), r.Key, r.Value); err != nil {
				t.Fatal(err)
			}
			if s.LastOnly {
				want = slices.DeleteFunc(want, func(o Record) bool { return bytes.Equal(o.Key, r.Key) })
			}
			want = append(want, r)
		}
		slices.SortStableFunc(want, func(a, b Record) int { return bytes.Compare(a.Key, b.Key) })
		for r, err := range s.All(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, Record{bytes.Clone(r.Key), bytes.Clone(r.Value)})
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("seed %d: got %q, want %q", seed, got, want)
		}
		if named, err := os.ReadDir(s.Dir); err != nil || len(named) > 0 || len(s.levels) > 3 {
			t.Errorf("seed %d: %d open files, named %v, %v", seed, len(s.levels), named, err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestFailures(t *testing.T) {
	s := Sorter{Dir: filepath.Join(t.TempDir(), "absent"), MemoryBytes: 1}
	if err := s.Add(t.Context(), []byte("k"), nil); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a directory: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s.Dir = t.TempDir()
	if err := s.Add(ctx, []byte("k"), nil); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

// A merge writes many times MemoryBytes, so one check at its start could not protect a disk's reserve.
func TestChecksRoomDuringMerges(t *testing.T) {
	const fanIn = 4
	errFull := errors.New("full")
	checks := 0
	s := Sorter{Dir: t.TempDir(), MemoryBytes: 100, FanIn: fanIn, CheckRoom: func() error {
		checks++
		if checks == 2*fanIn-1 { // before the last record of the first merge
			return errFull
		}
		return nil
	}}
	defer s.Close()
	for i := range fanIn + 1 {
		err := s.Add(t.Context(), []byte{byte(i)}, make([]byte, s.MemoryBytes))
		if merges := i == fanIn-1; merges && !errors.Is(err, errFull) || !merges && err != nil {
			t.Fatalf("record %d: %v", i, err)
		}
	}
	var keys []byte
	for r, err := range s.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, r.Key...)
	}
	if want := []byte{0, 1, 2, 3, 4}; !bytes.Equal(keys, want) {
		t.Errorf("after a failed merge: got keys %v, want %v", keys, want)
	}
}
