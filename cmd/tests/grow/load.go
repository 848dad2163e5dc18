package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fillBytes, putBytes = 4 << 10, 256
	fillers             = 64
	inFlightMax         = 4096
	requestTimeout      = 10 * time.Second
)

type load struct {
	client *clientv3.Client
	keys   int

	mu          sync.Mutex
	puts        []timing
	failed      int
	last, stale error
}

type timing struct {
	began time.Time
	took  time.Duration
}

// key scatters consecutive numbers over the key space.
func key(i int) string { return fmt.Sprintf("k/%016x", uint64(i)*0x9e3779b97f4a7c15) }

func (l *load) fill(ctx context.Context) error {
	var wg sync.WaitGroup
	errs := make([]error, fillers)
	for worker := range fillers {
		wg.Go(func() {
			random, value := rand.NewChaCha8([32]byte{byte(worker)}), make([]byte, fillBytes)
			for i := worker; i < l.keys && errs[worker] == nil; i += fillers {
				if i*fillBytes%(256<<20) == 0 {
					log.Printf("filling: %d of %d MiB", i*fillBytes>>20, l.keys*fillBytes>>20)
				}
				_, _ = random.Read(value) // never fails
				_, errs[worker] = l.client.Put(ctx, key(i), string(value))
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// start sends puts at a fixed rate, whether or not earlier ones have returned, so that a pause counts in full.
func (l *load) start(ctx context.Context, rate int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	slots := make(chan struct{}, inFlightMax)
	wg.Go(func() {
		for next := time.Now(); ctx.Err() == nil; next = next.Add(time.Second / time.Duration(rate)) {
			<-time.After(time.Until(next))
			slots <- struct{}{}
			due := next
			wg.Go(func() {
				l.putAndGet(ctx, due)
				<-slots
			})
		}
	})
	return func() { cancel(); wg.Wait() }
}

func (l *load) putAndGet(ctx context.Context, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	k := key(rand.IntN(l.keys))
	put, err := l.client.Put(ctx, k, strings.Repeat("v", putBytes))
	took := time.Since(due)
	var get *clientv3.GetResponse
	if err == nil {
		get, err = l.client.Get(ctx, k)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.puts = append(l.puts, timing{due, took})
	if err != nil {
		l.failed, l.last = l.failed+1, err
	} else if len(get.Kvs) != 1 || get.Kvs[0].ModRevision < put.Header.Revision {
		l.stale = fmt.Errorf("a get of %s missed the put at revision %d", k, put.Header.Revision)
	}
}

// p99 is of the puts that were due in an interval.
func (l *load) p99(from, to time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	took := []time.Duration{0}
	for _, p := range l.puts {
		if p.began.After(from) && p.began.Before(to) {
			took = append(took, p.took)
		}
	}
	slices.Sort(took)
	return took[len(took)*99/100].Round(10 * time.Microsecond)
}

func (l *load) takeFailures() (failed int, last error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	failed, last, l.failed, l.last = l.failed, l.last, 0, nil
	return failed, last
}

// verify checks that no key is missing and that no read was stale.
func (l *load) verify(ctx context.Context) error {
	resp, err := l.client.Get(ctx, "k/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && resp.Count != int64(l.keys) {
		err = fmt.Errorf("%d of %d keys are left", resp.Count, l.keys)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(err, l.stale)
}
