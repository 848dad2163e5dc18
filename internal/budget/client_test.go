package budget

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/region/regionpb"
)

// list builds a response of so many bytes, and takes a millisecond for each 64 KiB that it reads.
func list(ctx context.Context, a *Account, bytes int64) error {
	_, err := Build(ctx, a, func() (*struct{}, error) { return nil, readPages(ctx, a, bytes) })
	return err
}

func readPages(ctx context.Context, a *Account, bytes int64) error {
	for bytes > 0 {
		resp, err := a.Read(ctx, &regionpb.ReadRequest{MaxBytes: MiB / 4}, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
			n := min(bytes, req.MaxBytes)
			time.Sleep(time.Duration(n) * time.Millisecond >> 16)
			return &regionpb.ReadResponse{KVs: []*mvccpb.KeyValue{{Value: zeros[:n]}}, More: n < bytes}, nil
		})
		if err != nil {
			return err
		}
		bytes -= int64(len(resp.KVs[0].Value))
	}
	return nil
}

var zeros [MiB]byte

func account(p *Pool, c *Client, flow string) *Account {
	a := &Account{Pool: p, Client: c}
	a.SetFlow([]byte(flow))
	return a
}

// smallest are the limits of a node with a budget of 256 MiB and two cores.
var smallest = Limits{Shared: 16 * MiB, Max: 128 * MiB, Wait: 5 * time.Second, Waiters: 100, Turns: 1}

// Lists of 35 MiB over 10 Mbit/s, far more of them than fit.
func TestSlowReceiversDelayNobodyElse(t *testing.T) {
	for _, c := range []struct{ clients, streams int }{{4, 1}, {1, 200}, {48, 1}, {48, 4}} {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(smallest)
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			received := make(chan struct{}, 1000)
			for range c.clients {
				client := new(Client)
				for range c.streams {
					wg.Go(func() {
						for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
							a := account(p, client, "slow")
							if list(ctx, a, 35*MiB) == nil {
								h := a.Seal(35 * MiB)
								time.Sleep(200 * time.Millisecond)
								h.MarkSlow(true)
								time.Sleep(28 * time.Second)
								deliver(h)
								received <- struct{}{}
							}
							a.Reset()
						}
					})
				}
			}
			other := new(Client)
			for range 300 {
				time.Sleep(200 * time.Millisecond)
				for flow, bytes := range map[string]int64{"slow": 100 << 10, "other": MiB} {
					a, began := account(p, other, flow), time.Now()
					if err := list(ctx, a, bytes); err != nil || time.Since(began) > 500*time.Millisecond {
						t.Errorf("%+v: %d bytes took %v: %v, %+v", c, bytes, time.Since(began), err, p.Stats())
					}
					a.Reset()
				}
				if s := p.Stats(); s.Used > s.Capacity || t.Failed() {
					t.Errorf("%+v", s)
					break
				}
			}
			if len(received) == 0 {
				t.Errorf("%+v: no slow client got its list", c)
			}
			cancel()
			wg.Wait()
		})
	}
}

func deliver(h *Hold) {
	h.Delivered()
	h.Release()
}

// Each slow client lists a prefix of its own, and never finishes receiving. Nobody is evicted.
func TestCrowdLeavesRoom(t *testing.T) {
	for _, c := range []struct{ clients, mib, expansion int64 }{{12, 35, 0}, {24, 16, 0}, {24, 8, 0}, {24, 8, 2}, {100, 4, 0}} {
		synctest.Test(t, func(t *testing.T) {
			p, known, start := NewPool(smallest), new(Client), time.Now()
			deliver(p.HoldFor(known, 8*MiB))
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			defer wg.Wait()
			defer cancel()
			for i := range c.clients {
				wg.Go(func() {
					a := account(p, new(Client), fmt.Sprint(i))
					for a.Expansion = c.expansion; list(ctx, a, c.mib*MiB) != nil || a.Grow(ctx, c.expansion*a.Bytes()) != nil; time.Sleep(200 * time.Millisecond) {
						if a.Reset(); ctx.Err() != nil {
							return
						}
					}
					h := a.Seal(max(c.mib*MiB, c.expansion*a.Bytes()/2))
					for began := time.Now(); ctx.Err() == nil; h.MarkSlow(time.Since(began) > time.Second) {
						time.Sleep(100 * time.Millisecond)
					}
				})
			}
			for time.Since(start) < 12*time.Second {
				time.Sleep(200 * time.Millisecond)
				for i, client := range []*Client{new(Client), known} {
					a, bytes, began := account(p, client, "other"), []int64{MiB, 8 * MiB}[i], time.Now()
					limit := time.Duration(2-i) * 750 * time.Millisecond // a list of 35 MiB takes 560 ms to read
					if began.Sub(start) < 2*time.Second {                // nobody is known to be late yet
						limit = 3 * time.Second
					}
					if err := list(ctx, a, bytes); err != nil || time.Since(began) > limit {
						t.Errorf("%+v: %d bytes took %v: %v, %+v", c, bytes, time.Since(began), err, p.Stats())
					}
					a.Reset()
				}
			}
			if s := p.Stats(); s.Used < 35*MiB || s.Used > s.Capacity || !s.Blocked || s.Urgent {
				t.Errorf("%+v: %+v", c, s)
			}
		})
	}
}

// The list of 30 MiB is dropped while it is read. That of 8 MiB is complete, but has no room to expand.
func TestListStartsOverWhenSlowClientsAreDone(t *testing.T) {
	for _, c := range []struct{ mib, expansion int64 }{{30, 0}, {8, 2}} {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(smallest)
			slow := p.HoldFor(new(Client), 70*MiB)
			slow.MarkSlow(true)
			a := account(p, new(Client), "a")
			a.Expansion = c.expansion
			results := make(chan weak.Pointer[[64]byte], 10)
			time.AfterFunc(3*time.Second, func() {
				runtime.GC()
				if s, kept := p.Stats(), (<-results).Value() != nil; s.Used != 70*MiB || s.Waiting != 1 || kept {
					t.Errorf("%+v: the list should wait without memory: %+v, result kept: %v", c, s, kept)
				}
				slow.Release()
			})
			result, err := Build(t.Context(), a, func() (*[64]byte, error) {
				result := new([64]byte)
				results <- weak.Make(result)
				return result, readPages(t.Context(), a, c.mib*MiB)
			})
			if used := p.Stats().Used; err != nil || len(results) != 1 || (<-results).Value() != result || used != (1+c.expansion)*a.Bytes() || a.Bytes()/MiB != 2*c.mib {
				t.Errorf("%+v: %d bytes, %+v: %v", c, a.Bytes(), p.Stats(), err)
			}
			a.Reset()
		})
	}
}

// The crowd has completed small messages, and the other client has been late once.
func TestPromptClientGoesBeforeTheCrowd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, known := NewPool(Limits{Shared: 8 * MiB, Max: 8 * MiB, Wait: time.Minute}), new(Client)
		deliver(p.HoldFor(known, MiB))
		hiccup := p.HoldFor(known, MiB)
		hiccup.MarkSlow(true)
		hiccup.MarkSlow(true)
		deliver(hiccup)
		slow := p.HoldFor(new(Client), 16*MiB)
		slow.MarkSlow(true)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		served := make(chan *Client, 41)
		for i := range cap(served) {
			client := known
			if i != cap(served)/2 {
				client = new(Client)
				deliver(p.HoldFor(client, 100<<10))
			}
			go func() {
				if _, err := p.AcquireFor(ctx, client, MiB, 1); err == nil {
					served <- client
				}
			}()
			time.Sleep(time.Millisecond)
		}
		slow.Resize(9 * MiB)
		synctest.Wait()
		if len(served) != 1 || <-served != known {
			t.Errorf("only the prompt client should have been served: %+v", p.Stats())
		}
	})
}

// Nobody is known to be slow yet.
func TestPromptClientOvertakesOnlyNewcomers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 8 * MiB, Max: 8 * MiB})
		old, recent, known := new(Client), new(Client), new(Client)
		deliver(p.HoldFor(known, MiB))
		full := p.HoldFor(nil, 16*MiB)
		for _, c := range []*Client{old, recent, known} {
			go p.AcquireFor(t.Context(), c, MiB, 1)
			time.Sleep(headStart * 2 / 3)
		}
		p.mu.Lock()
		if !slices.Equal(p.queue, []*Client{old, known, recent}) {
			t.Errorf("the prompt client is at %d in the queue", slices.Index(p.queue, known))
		}
		p.mu.Unlock()
		full.Release()
	})
}

func TestLateMessageCountsThoughItIsNeverDelivered(t *testing.T) {
	p, c := NewPool(smallest), new(Client)
	deliver(p.HoldFor(c, MiB))
	h, blocked := p.HoldFor(c, MiB), p.HoldFor(c, MiB) // one pause
	h.MarkSlow(true)
	h.MarkSlow(true)
	blocked.MarkSlow(true)
	if h.Release(); c.proven != MiB/2 {
		t.Errorf("the client has proven %d bytes", c.proven)
	}
}

func TestListThatStartsOverMayUseTheMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(smallest)
		slow := p.HoldFor(new(Client), 70*MiB)
		slow.MarkSlow(true)
		time.AfterFunc(time.Second, slow.Release)
		a := account(p, new(Client), "a")
		defer a.Reset()
		_, err := Build(t.Context(), a, func() (*struct{}, error) {
			for _, mib := range []int64{1, 99, 28} {
				if err := a.Grow(t.Context(), mib*MiB); err != nil {
					return nil, err
				}
			}
			return nil, nil
		})
		if err != nil || a.Bytes() != smallest.Max {
			t.Errorf("%d bytes: %v", a.Bytes(), err)
		}
	})
}

func TestFlowsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, client := NewPool(smallest), new(Client)
		var wg sync.WaitGroup
		for range 12 {
			wg.Go(func() {
				a := account(p, client, "flood")
				defer a.Reset()
				if err := list(t.Context(), a, 20*MiB); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(10 * time.Millisecond)
		if s := p.Stats(); s.Waiting != 11 || s.Used > 2*MiB || s.Starved {
			t.Errorf("one list should be read while the others hold nothing: %+v", s)
		}
		for name, a := range map[string]*Account{"another flow": account(p, client, "other"), "no flow": {Pool: p, Client: client}} {
			began := time.Now()
			if err := list(t.Context(), a, MiB); err != nil || time.Since(began) != 16*time.Millisecond {
				t.Errorf("%s: %v after %v", name, err, time.Since(began))
			}
			a.Reset()
		}
		wg.Wait()
	})
}

func TestStuckReadLosesItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(smallest)
		stuck, next := account(p, nil, "a"), account(p, nil, "a")
		began := time.Now()
		if err := errors.Join(list(t.Context(), stuck, MiB), list(t.Context(), next, MiB)); err != nil || time.Since(began) < turnMax {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		stuck.Reset()
		next.Reset()
	})
}

func TestSmallMessagesDoNotKeepALargeOneOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 8 * MiB, Max: 8 * MiB, Wait: time.Second})
		var wg sync.WaitGroup
		for i := range 400 {
			wg.Go(func() {
				client := new(Client)
				for range 100 {
					h, err := p.AcquireFor(t.Context(), client, 128<<10, 1)
					if err != nil {
						t.Error(err)
					}
					time.Sleep(20*time.Millisecond + time.Duration(i)*50*time.Microsecond)
					h.Release()
				}
			})
		}
		time.Sleep(100 * time.Millisecond)
		h, err := p.AcquireFor(t.Context(), new(Client), 2*MiB, 1)
		if h.Release(); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

func TestFullQueueRefusesTheLongest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: MiB, Max: MiB, Waiters: 4})
		full := p.HoldFor(nil, 2*MiB)
		results := make(chan string, 6)
		many, few := new(Client), new(Client)
		for i, c := range []*Client{many, many, many, many, few, many} {
			go func() {
				h, err := p.AcquireFor(t.Context(), c, MiB/4, 1)
				if h.Release(); errors.Is(err, ErrBusy) {
					results <- string(rune('0' + i))
				}
			}()
			synctest.Wait()
		}
		full.Release()
		synctest.Wait()
		if len(results) != 2 || <-results+<-results != "35" || p.Stats().Waiting != 0 {
			t.Errorf("the wrong waiters were refused: %+v", p.Stats())
		}
	})
}

// A crowd's lists have each kept a first page, and fill the queue while they wait for more.
func TestHalfBuiltListsDoNotKeepOthersOutOfTheQueue(t *testing.T) {
	for _, restartable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			const lists = 4
			p := NewPool(Limits{Shared: 4 * MiB, Max: 4 * MiB, Waiters: lists})
			crowd, filled, results := new(Client), make(chan struct{}), make(chan error, lists)
			for range lists {
				a := account(p, crowd, "slow")
				read := func() (*struct{}, error) {
					if err := a.Grow(t.Context(), MiB/8); err != nil {
						return nil, err
					}
					<-filled
					return nil, a.Grow(t.Context(), MiB)
				}
				go func() {
					var err error
					if restartable {
						_, err = Build(t.Context(), a, read)
					} else {
						_, err = read()
					}
					a.Reset()
					results <- err
				}()
			}
			synctest.Wait()
			full := p.HoldFor(nil, 8*MiB)
			close(filled)
			synctest.Wait()

			other := make(chan error)
			go func() {
				h, err := p.AcquireFor(t.Context(), new(Client), MiB/4, 1)
				h.Release()
				other <- err
			}()
			synctest.Wait()
			full.Release()
			refused := 0
			for range lists {
				if err := <-results; errors.Is(err, ErrBusy) {
					refused++
				} else if err != nil {
					t.Error(err)
				}
			}
			// A request that cannot start over may have had effects, so it keeps its place.
			err := <-other
			if restartable && (err != nil || refused != 1) || !restartable && (!errors.Is(err, ErrBusy) || refused != 0) {
				t.Errorf("restartable %t: %d lists were refused, and the other client got %v", restartable, refused, err)
			}
		})
	}
}

// Shares, margins and turns must not make accounts wait for each other in a circle.
func TestClientsAndFlowsFinish(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(Limits{Shared: 4 * MiB, Max: 9 * MiB, Turns: 1 + int(seed%3)})
			clients := []*Client{nil, {}, {}, {}, {}}
			var wg sync.WaitGroup
			for i := range uint64(150) {
				wg.Go(func() {
					rng := rand.New(rand.NewPCG(seed, i))
					a := account(p, clients[rng.IntN(len(clients))], string(rune('a'+rng.IntN(4))))
					defer a.Reset()
					ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					if i%5 == 0 {
						defer time.AfterFunc(time.Duration(rng.Int64N(1e9)), cancel).Stop()
					}
					err := a.Grow(ctx, rng.Int64N(2)*2*MiB)
					if err == nil {
						err = list(ctx, a, rng.Int64N(3*MiB))
					}
					if s := p.Stats(); s.Used > s.Capacity+150*SmallBytes || err != nil && i%5 != 0 {
						t.Errorf("seed %d: %v, %+v", seed, err, s)
					}
					h := a.Seal(a.Bytes() / 2)
					defer h.Release()
					for _, step := range []func(){func() { h.MarkSlow(rng.IntN(2) == 0) }, h.Detach} {
						if time.Sleep(time.Duration(rng.Int64N(1e8))); rng.IntN(2) == 0 {
							step()
						}
					}
				})
			}
			wg.Wait()
			left := p.growing + p.sealed + p.slow + p.parked + int64(p.waiting+p.growers+p.places+len(p.queue))
			for _, c := range clients {
				c = p.client(c)
				left += c.growing + c.sealed + c.backlog + int64(c.places)
			}
			for _, n := range p.turns {
				left += int64(n)
			}
			if left != 0 || p.priority != nil || p.drain {
				t.Errorf("seed %d: the pool is not empty", seed)
			}
		})
	}
}

func TestListIsNotRefusedForLackOfATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 128 << 20, Max: 128 << 20, Wait: 3 * turnMax / 2, Turns: 1})
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				a := &Account{Pool: p, Client: new(Client)}
				a.SetFlow([]byte("/a/b/"))
				defer a.Reset()
				for range 2 {
					if err := a.grow(t.Context(), 1<<20, true); err != nil {
						t.Errorf("with memory free: %v", err)
					}
					time.Sleep(turnMax) // a distant region
				}
			})
		}
		wg.Wait()
	})
}

func TestWaitingWriteDoesNotHoldUpItsClientsLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := NewPool(Limits{Shared: 128 << 20, Max: 32 << 20, Turns: 1}), new(Client)
		long, first, second := &Account{Pool: p, Client: c}, &Account{Pool: p, Client: new(Client)}, &Account{Pool: p, Client: c}
		first.SetFlow([]byte("/a/b/"))
		second.SetFlow([]byte("/a/b/"))
		if !long.TryGrow(20<<20) || !first.tryGrow(1<<20, true) {
			t.Fatal("an empty pool refused")
		}
		go (&Account{Pool: p, Client: c}).Grow(t.Context(), 1<<20) // beyond the client's share
		synctest.Wait()
		go second.grow(t.Context(), 1<<20, true)
		synctest.Wait()
		first.Reset()
		if synctest.Wait(); p.Stats().Waiting != 1 {
			t.Errorf("%d wait, but the list has its turn and its share", p.Stats().Waiting)
		}
	})
}

// The list with the turn fits beside the slow clients, but not beside the lists that wait for its turn as well.
func TestHalfBuiltListsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limits{Shared: 16 * MiB, Max: 32 * MiB, Turns: 1})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		crowded := make(chan struct{})
		for range 110 {
			wg.Go(func() {
				a := account(p, new(Client), "slow")
				defer a.Reset()
				_, err := Build(ctx, a, func() (*struct{}, error) {
					if err := a.Grow(ctx, 128<<10); err != nil { // a first page, which is kept for its count
						return nil, err
					}
					<-crowded
					return nil, readPages(ctx, a, 6*MiB)
				})
				if !errors.Is(err, context.Canceled) {
					t.Errorf("a list that does not fit ended with %v", err)
				}
			})
		}
		synctest.Wait()
		p.HoldFor(new(Client), 31*MiB).MarkSlow(true)
		close(crowded)
		time.Sleep(time.Minute)
		if s := p.Stats(); s.Used != 31*MiB {
			t.Errorf("the waiting lists hold %d bytes", s.Used-31*MiB)
		}
		soon, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		if err := list(soon, account(p, new(Client), "other"), MiB); err != nil {
			t.Errorf("%v, %+v", err, p.Stats())
		}
	})
}
