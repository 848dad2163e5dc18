package leasesvc

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/regionpb"
)

// leaders are two nodes with different clocks that take turns to lead one region with leases of a minute.
type leaders struct {
	nodes  [2]*Service
	term   uint64
	loaded uint64 // term
	leases int64
	refuse error
}

const ledRegion = 7

func newLeaders(t *testing.T, leases int64) *leaders {
	l := &leaders{leases: leases}
	for i := range l.nodes {
		f := &fakeStore{}
		l.nodes[i] = NewService(Config{Store: f, Cluster: f, Timers: &TimerSource{Fetch: l.fetch}})
		t.Cleanup(l.nodes[i].Close)
		time.Sleep(time.Hour)
	}
	l.elect()
	l.load()
	return l
}

// fetch takes 40 ms each way.
func (l *leaders) fetch(_ context.Context, from raftid.StoreID, request []byte) (data []byte, err error) {
	if l.refuse != nil {
		return nil, l.refuse
	}
	time.Sleep(40 * time.Millisecond)
	done := make(chan struct{})
	l.nodes[from].ServeTimers(request, func(b []byte, e error) { data, err = b, e; close(done) })
	<-done
	time.Sleep(40 * time.Millisecond)
	return data, err
}

func (l *leaders) leader() *Service { return l.nodes[l.term%2] }

func (l *leaders) elect() {
	from := []regionpb.Predecessor{{Store: raftid.StoreID(l.term % 2), Region: ledRegion, Term: l.term}}
	l.term++
	l.leader().Elected(ledRegion, l.term, mvcc.Span{}, from)
}

func (l *leaders) load() {
	if l.loaded == l.term {
		return
	}
	l.loaded = l.term
	l.leader().Lead(ledRegion, l.term, func(_ context.Context, fn func(int64, *regionpb.LeaseRecord)) error {
		for id := range l.leases {
			fn(id, &regionpb.LeaseRecord{Grant: 1, TTL: 60})
		}
		return nil
	})
	synctest.Wait()
}

func (l *leaders) deadline(id int64) time.Time {
	s := l.leader()
	s.mu.Lock()
	defer s.mu.Unlock()
	d, _ := s.mu.core.Deadline(ledRegion, id)
	return s.origin.Add(d)
}

func TestHandover(t *testing.T) {
	const transit = 40 * time.Millisecond
	transfer := func(l *leaders) {
		l.leader().Resigned(ledRegion, true)
		l.elect()
	}
	for name, c := range map[string]struct {
		leases int64
		change func(*leaders)
		gain   time.Duration // the change comes after 20 s
	}{
		"transfer":     {1, transfer, transit},
		"many pages":   {2*pageTimers + 1, transfer, transit},
		"never loaded": {1, func(l *leaders) { transfer(l); transfer(l); transfer(l) }, 3 * transit},
		"loaded, but not fetched yet": {1, func(l *leaders) {
			transfer(l)
			l.load()
			transfer(l)
		}, 2 * transit},
		"outage": {1, func(l *leaders) {
			l.leader().Resigned(ledRegion, true)
			time.Sleep(5 * time.Second)
			l.elect()
		}, 4 * time.Second},
		"failure": {1, func(l *leaders) {
			l.leader().Resigned(ledRegion, false)
			l.elect()
		}, 20 * time.Second},
		"fetch refused": {1, func(l *leaders) {
			l.refuse = errors.New("too many requests")
			transfer(l)
		}, 20 * time.Second},
		"renewed after the election": {1, func(l *leaders) {
			old, term := l.leader(), l.term
			l.elect()
			l.load()
			time.Sleep(500 * time.Millisecond)
			old.mu.Lock()
			old.mu.core.Confirmed(ledRegion, term, old.now()-600*time.Millisecond)
			old.mu.core.Renew(ledRegion, 0, old.now())
			old.mu.Unlock()
			old.Resigned(ledRegion, true)
		}, 19500*time.Millisecond + transit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeaders(t, c.leases)
				before := l.deadline(0)
				time.Sleep(20 * time.Second)
				c.change(l)
				l.load()
				time.Sleep(time.Second)
				for id := range c.leases {
					if gain := l.deadline(id).Sub(before); gain != c.gain {
						t.Fatalf("lease %d gained %v, want %v", id, gain, c.gain)
					}
				}
			})
		})
	}
}

func FuzzTimers(f *testing.F) {
	f.Add(encodeFetch(&regionpb.Predecessor{Region: 1, Term: 2, Span: mvcc.Key([]byte("a"))}, 3))
	f.Add(encodePage([]Timer{{ID: -1, Grant: 1 << 63, Left: -time.Second}}, 4, false))
	f.Fuzz(func(t *testing.T, data []byte) {
		if p, cursor, err := decodeFetch(data); err == nil && string(encodeFetch(&p, cursor)) != string(data) {
			t.Errorf("%x decodes to %v at %d", data, p, cursor)
		}
		if page, _, _, err := decodePage(data); err == nil && 4*len(page) >= len(data) {
			t.Errorf("%x decodes to %d timers", data, len(page))
		}
	})
}
