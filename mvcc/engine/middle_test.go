package engine

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

func TestMiddle(t *testing.T) {
	if testing.Short() {
		t.Skip("CPU-bound")
	}
	rnd := rand.NewChaCha8([32]byte{})
	long := strings.Repeat("registry/", 20)
	for name, key := range map[string]func(i int) string{
		"numbers": func(i int) string { return fmt.Sprintf("%08d", i) },
		"long":    func(i int) string { return fmt.Sprintf("%s%06d", long, i) },
		"skewed":  func(i int) string { return strings.Repeat("a", i%200) + fmt.Sprint(i) },
		"binary":  func(i int) string { return string([]byte{0, byte(i >> 8), 0, byte(i), 255}) },
	} {
		e, err := Open(Options{Dir: "d", FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		const keys = 20000
		b := e.NewBatch()
		value := make([]byte, 300)
		for i := range keys {
			_, _ = rnd.Read(value) // never fails
			rev := mvcc.Revision(i + 2)
			if err := b.Put(&mvcc.Version{Key: []byte(key(i)), Mod: rev, Create: rev, Version: 1, Value: value}); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		if err := e.Flush(); err != nil {
			t.Fatal(err)
		}
		if n, err := e.SpanBytes(mvcc.Span{}); err != nil || n < keys*200 || n > keys*600 {
			t.Errorf("%s: %d bytes, %v", name, n, err)
		}
		for _, span := range []mvcc.Span{{}, {Start: []byte(key(keys / 3))}} {
			total, err := e.Count(span, mvcc.Latest)
			if err != nil {
				t.Fatal(err)
			}
			mid, err := e.Middle(span)
			if err != nil {
				t.Fatal(err)
			}
			left, err := e.Count(mvcc.Span{Start: span.Start, End: mid}, mvcc.Latest)
			if err != nil {
				t.Fatal(err)
			}
			if mid == nil || left < total/4 || left > total*3/4 {
				t.Errorf("%s: %q has %d of %d keys of %v before it", name, mid, left, total, span)
			}
		}
		if mid, err := e.Middle(mvcc.Key([]byte(key(7)))); mid != nil || err != nil {
			t.Errorf("%s: %q divides a single key, %v", name, mid, err)
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBetween(t *testing.T) {
	if testing.Short() {
		t.Skip("CPU-bound")
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 100_000 {
		key := func() []byte {
			k := make([]byte, rnd.IntN(20))
			for i := range k {
				k[i] = "\x00\x01a\xff"[rnd.IntN(4)]
			}
			return k
		}
		low, high := key(), key()
		if rnd.IntN(5) == 0 {
			high = nil
		} else if c := bytes.Compare(low, high); c == 0 {
			continue
		} else if c > 0 {
			low, high = high, low
		}
		if m := between(low, high); m != nil && (bytes.Compare(m, low) <= 0 || high != nil && bytes.Compare(m, high) >= 0) {
			t.Fatalf("%x is not between %x and %x", m, low, high)
		}
	}
}

func TestMiddleOfLongKeysIsShort(t *testing.T) {
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	const keys = 400
	rnd, b := rand.NewChaCha8([32]byte{}), e.NewBatch()
	for i := range keys {
		key := append(fmt.Appendf(nil, "/app/%03d", i), make([]byte, 20<<10)...)
		_, _ = rnd.Read(key[len("/app/000"):]) // never fails
		rev := mvcc.Revision(i + 2)
		if err := b.Put(&mvcc.Version{Key: key, Mod: rev, Create: rev, Version: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(b.Commit(), b.Close(), e.Flush()); err != nil {
		t.Fatal(err)
	}
	mid, err := e.Middle(mvcc.Span{})
	if err != nil {
		t.Fatal(err)
	}
	left, err := e.Count(mvcc.Span{End: mid}, mvcc.Latest)
	if err = errors.Join(err, e.Close()); err != nil {
		t.Fatal(err)
	}
	if len(mid) > len("/app/000") || left < keys/4 || left > keys*3/4 {
		t.Errorf("a boundary of %d bytes has %d of %d keys before it", len(mid), left, keys)
	}
}
