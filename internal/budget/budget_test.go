package budget

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/region/regionpb"
)

const MiB = 1 << 20

// Together the accounts need a hundred times the capacity, and each waits while it holds memory.
func TestGrowingAccountsFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 4 * MiB, Max: 8 * MiB})
		var wg sync.WaitGroup
		for i := range uint64(300) {
			wg.Go(func() {
				rng, a := rand.New(rand.NewPCG(i, 1)), Account{Pool: p}
				defer a.Reset()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if i%5 == 0 {
					time.AfterFunc(time.Duration(rng.IntN(100_000)), cancel)
				}
				for range 1 + rng.IntN(8) {
					if err := a.Grow(ctx, MiB); err != nil {
						if ctx.Err() == nil {
							t.Error(err)
						}
						return
					}
					if s := p.Stats(); s.Used > s.Capacity {
						t.Errorf("%+v", s)
					}
					time.Sleep(time.Duration(rng.IntN(200)))
				}
				defer a.Seal(a.Bytes()).Release()
				time.Sleep(time.Duration(rng.IntN(1000)))
			})
		}
		wg.Wait()
		if s := p.Stats(); s.Used != 0 || s.Waiting != 0 || p.common.backlog != 0 || p.priority != nil {
			t.Errorf("the pool is not empty: %+v", s)
		}
	})
}

func TestRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 4 * MiB, Max: 100 * MiB, Wait: time.Second, Waiters: 1})
		grow := func(bytes int64, want error, after time.Duration) {
			t.Helper()
			a, began := Account{Pool: p}, time.Now()
			defer a.Reset()
			if err := a.Grow(t.Context(), bytes); !errors.Is(err, want) || time.Since(began) != after {
				t.Errorf("got %v after %v, want %v after %v", err, time.Since(began), want, after)
			}
		}
		grow(100*MiB+1, ErrTooLarge, 0)
		download := p.HoldFor(nil, 50*MiB)
		grow(10*MiB, nil, 0)
		for range 3 {
			p.HoldFor(nil, MiB)
		}
		grow(MiB, ErrBusy, time.Second)
		go grow(MiB, nil, 0)
		synctest.Wait()
		grow(MiB, ErrBusy, 0)
		grow(SmallBytes, nil, 0)
		if s := p.Stats(); !s.Starved || s.Refused != 3 {
			t.Errorf("%+v", s)
		}
		download.Release()
		synctest.Wait()
	})
}

func TestReadWhileFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 4 * MiB, Max: 4 * MiB})
		time.AfterFunc(time.Second, p.HoldFor(nil, 8*MiB).Release)
		for _, c := range []struct {
			bytes int64
			reads int
			wait  time.Duration
		}{{100, 1, 0}, {MiB, 2, time.Second}, {MiB, 1, 0}} {
			a, began, reads := Account{Pool: p}, time.Now(), 0
			_, err := a.Read(t.Context(), &regionpb.ReadRequest{MaxBytes: MiB}, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
				reads++
				return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Value: make([]byte, min(c.bytes, req.MaxBytes))}}, More: c.bytes > req.MaxBytes}, nil
			})
			if err != nil || reads != c.reads || time.Since(began) != c.wait || a.Bytes() != 2*c.bytes+keyOverheadBytes {
				t.Errorf("%+v: %d reads, %v, %d bytes, %v", c, reads, time.Since(began), a.Bytes(), err)
			}
			a.Reset()
		}
	})
}

// A small get never waits for memory, so it must not wait for that of the gets that share its read either.
func TestSharedGetsDoNotWaitForMemory(t *testing.T) {
	for _, c := range []struct {
		name   string
		held   int64
		values []int // bytes
		want   int
	}{
		{"free pool", 0, []int{10, MiB, 10}, 3},
		{"small values", 8 * MiB, slices.Repeat([]int{1 << 10}, 32), 29},
		{"large value after a small one", 8 * MiB, []int{10, MiB}, 1},
		{"large value first", 8 * MiB, []int{MiB, 10}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(Limits{Shared: 4 * MiB, Max: 4 * MiB})
			defer time.AfterFunc(time.Second, p.HoldFor(nil, c.held).Release).Stop()
			req := &regionpb.ReadRequest{Gets: true, MaxBytes: 2 * MiB}
			var kvs []*mvccpb.KeyValue
			for i, size := range c.values {
				req.Keys = append(req.Keys, []byte{byte(i)})
				kvs = append(kvs, &mvccpb.KeyValue{Key: req.Keys[i], Value: make([]byte, size)})
			}
			a, began := Account{Pool: p}, time.Now()
			resp, err := a.Read(t.Context(), req, func(*regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
				return &regionpb.ReadResponse{KVs: kvs}, nil
			})
			if err != nil || time.Since(began) != 0 {
				t.Fatalf("%s: waited %v: %v", c.name, time.Since(began), err)
			}
			if len(resp.KVs) != c.want || resp.KeysRead(req.Keys) != c.want || a.Bytes() != Cost(kvs[:c.want]...) {
				t.Errorf("%s: %d values for %d keys in %d bytes, want %d values", c.name, len(resp.KVs), resp.KeysRead(req.Keys), a.Bytes(), c.want)
			}
		})
	}
}

func TestPagedListReadsNothingTwiceWhileItWaitsForATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(smallest)
		first, second := account(p, nil, "a"), account(p, nil, "a")
		if err := list(t.Context(), first, MiB); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Millisecond, first.Reset)
		defer second.Reset()
		var read int64
		for left := int64(MiB / 4); left > 0; {
			resp, err := second.Read(t.Context(), &regionpb.ReadRequest{Limit: 501, MaxBytes: MiB / 4}, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
				n := min(left, req.MaxBytes)
				read += n
				return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Value: zeros[:n]}}, More: n < left}, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			left -= int64(len(resp.KVs[0].Value))
		}
		if read != MiB/4 {
			t.Errorf("read %d bytes for a response of %d", read, MiB/4)
		}
	})
}
