package fencehold

import (
	"testing"
	"testing/synctest"
	"time"

	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
)

// pair returns two members. It registers both handlers before a hold can be announced.
func pair(t *testing.T) (*peercalltest.Cluster, *Holds, *Holds) {
	c := peercalltest.New(t, 2)
	return c, New(c.Endpoints[1]), New(c.Endpoints[2])
}

// await returns a function that reports whether an Await, which begins now, has returned.
func await(t *testing.T, h *Holds) (returned func() bool) {
	synctest.Wait()
	done := make(chan error, 1)
	go func() { done <- h.Await(t.Context()) }()
	synctest.Wait()
	return func() bool {
		synctest.Wait()
		return len(done) > 0
	}
}

func TestChangeAwaitsOnlyEarlierHolds(t *testing.T) {
	for _, changer := range []raftid.StoreID{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			_, holder, other := pair(t)
			h := map[raftid.StoreID]*Holds{1: holder, 2: other}[changer]
			if !await(t, h)() {
				t.Fatalf("member %d waits without a hold", changer)
			}
			first, second := holder.Hold(), holder.Hold()
			returned := await(t, h)
			later := holder.Hold()
			defer later()
			second()
			time.Sleep(10 * lifetime)
			if returned() {
				t.Fatalf("member %d did not wait for the first hold", changer)
			}
			first()
			if !returned() {
				t.Errorf("member %d waits for a later hold", changer)
			}
		})
	}
}

func TestHoldsOfASilentMemberExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, holder, other := pair(t)
		holder.Hold()
		returned := await(t, other)
		if returned() {
			t.Fatal("the hold had no effect")
		}
		c.Endpoints[1].Tasks.Close()
		time.Sleep(lifetime + renewEvery)
		if !returned() {
			t.Error("the hold outlived its member")
		}
	})
}

func FuzzSpan(f *testing.F) {
	codec := announcement.Request
	f.Add([]byte{spanVersion, 3, 7})
	f.Fuzz(func(t *testing.T, data []byte) {
		want, err := codec.Decode(data)
		if err != nil {
			return
		}
		if data, err = codec.Encode(want); err != nil {
			t.Fatal(err)
		}
		if got, err := codec.Decode(data); err != nil || got != want {
			t.Fatalf("%v became %v, error %v", want, got, err)
		}
	})
}
