package bench

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestRunCounts sends a number of requests: without a warm-up the store sees no more, and with one
// no more are measured.
func TestRunCounts(t *testing.T) {
	var puts atomic.Int64
	f := &fakeStore{put: func(*pb.PutRequest) error { puts.Add(1); return nil }}
	target := f.start(t)
	for _, warmUp := range []time.Duration{0, 50 * time.Millisecond} {
		for _, rate := range []float64{0, 10_000} {
			puts.Store(0)
			rep, err := Run(t.Context(), target, Load{Mix: []Share{{"put", 1}}}, Options{Clients: 16, Connections: 2, Rate: rate, WarmUp: warmUp, Count: 100, Timeout: time.Minute}, Observer{})
			if err != nil {
				t.Fatal(err)
			}
			if n := rep.Kind("put").Count; n != 100 || warmUp == 0 && puts.Load() != 100 {
				t.Errorf("warm-up %s, rate %g: %d measured, %d sent", warmUp, rate, n, puts.Load())
			}
		}
	}
}

// TestValuesCompress compresses what two runs put, as a store does: random values stay as long as they
// are, also beside those that the same keys had before, and others shrink by their compressible part.
func TestValuesCompress(t *testing.T) {
	var mu sync.Mutex
	var values []byte
	f := &fakeStore{put: func(r *pb.PutRequest) error {
		mu.Lock()
		defer mu.Unlock()
		values = append(values, r.Value...)
		return nil
	}}
	target := f.start(t)
	for _, part := range []float64{0, 0.5, 0.75} {
		values = nil
		for range 2 {
			load := Load{Mix: []Share{{"put", 1}}, Compressible: part}
			if _, err := Run(t.Context(), target, load, Options{Clients: 4, Connections: 1, Count: 50, Timeout: time.Minute}, Observer{}); err != nil {
				t.Fatal(err)
			}
		}
		var out bytes.Buffer
		w, err := flate.NewWriter(&out, flate.BestCompression)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = w.Write(values) // never fails, like Close: the buffer takes all
		_ = w.Close()
		if got, want := float64(out.Len())/float64(len(values)), 1-part; len(values) != 100*256 || got < want-0.04 || got > want+0.04 {
			t.Errorf("%g compressible: %d bytes become %.2f of it, want %.2f", part, len(values), got, want)
		}
	}
}

// TestValueSizes: values have their length and their stamp, however much of them repeats.
func TestValueSizes(t *testing.T) {
	for _, size := range []int{1, 7, 8, 9, 100, 256, 1000} {
		for _, part := range []float64{0, 0.3, 0.5, 0.999} {
			l := Load{ValueSize: size, Compressible: part}
			v := l.value(newRand(), 1<<40)
			if len(v) != size || size >= stampSize && binary.BigEndian.Uint64([]byte(v)) != 1<<40 {
				t.Errorf("%d bytes, %g compressible: %x", size, part, v)
			}
		}
	}
}
