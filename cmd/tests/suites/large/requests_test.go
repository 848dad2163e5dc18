package large

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	// pageKeys is the page size of Kubernetes' lists.
	pageKeys = 500

	readyTarget, firstCountTarget = 10 * time.Second, time.Second
)

// firstCount reads all keys through a node, with a limit and as a count. Both must be exact and quick.
func (s *stage) firstCount(n *proc.Node, after string) {
	for _, read := range []struct {
		name string
		opt  clientv3.OpOption
		kvs  int
	}{{"limited get", clientv3.WithLimit(1), 1}, {"count", clientv3.WithCountOnly(), 0}} {
		name := fmt.Sprintf("first %s after %s", read.name, after)
		s.doing("%s", name)
		began := time.Now()
		resp := tc.Value(s.get(s.ctx, s.c.Client(n), "", clientv3.WithPrefix(), read.opt))(s.t)
		s.noteTime(name, time.Since(began), firstCountTarget)
		if want := s.keysAt(resp.Header.Revision); resp.Count != want || len(resp.Kvs) != read.kvs {
			s.t.Errorf("the %s returned %d keys and counted %d, want %d and %d", name, len(resp.Kvs), resp.Count, read.kvs, want)
		}
		tc.Value(s.check(s.all(), resp.Kvs, true))(s.t)
	}
}

// restart kills all nodes at once, so that none has a warm cache.
func (s *stage) restart() {
	nodes := s.c.Running()
	s.excusing(nil, func() {
		s.kill(nodes...)
		s.noteTime("ready after kill -9", s.start(nodes...), readyTarget)
		s.firstCount(nodes[0], "a restart")
	})
}

func (s *stage) split() {
	v := s.volume(1)
	before := len(s.regions())
	s.c.Admin("region", "split", s.key(v.from+v.size()/4+rand.Int64N(v.size()/2)))
	s.firstCount(s.c.Nodes[0], "a split")
	s.note("regions", float64(before), "before the split")
}

// list pages through a volume at one revision, as Kubernetes does. Each page counts the rest.
func (s *stage) list() {
	rest := s.volume(2)
	end := clientv3.GetPrefixRangeEnd(s.prefix(2))
	keys := s.count(rest)
	left := keys
	var rev int64
	s.settle()
	c := s.clusterMeter().measure(func() {
		for more := true; more; {
			s.doing("%d of %d keys are left", left, keys)
			resp := tc.Value(s.get(s.ctx, s.c.KV(), s.key(rest.from), clientv3.WithRange(end), clientv3.WithLimit(pageKeys), clientv3.WithRev(rev)))(s.t)
			if resp.Count != left || int64(len(resp.Kvs)) != min(left, pageKeys) {
				s.t.Fatalf("the page from %q has %d keys and counts %d, but %d are left", s.key(rest.from), len(resp.Kvs), resp.Count, left)
			}
			if rev == 0 {
				rev = resp.Header.Revision
			}
			rest.from = tc.Value(s.check(rest, resp.Kvs, resp.More))(s.t)
			left -= int64(len(resp.Kvs))
			more = resp.More
		}
	})
	s.notePerKey("list", c, keys)
}

// probe is a kind of request whose cost must not depend on the size of the store.
type probe struct {
	name      string
	times     int64
	readsKeys bool
	// send makes a request about key i, or the keys from there on.
	send func(ctx context.Context, i int64) error
}

// probes returns requests to a node about some keys, among which there must be a rewritten one.
func (s *stage) probes(n *proc.Node, keys interval) []probe {
	client := s.c.Client(n)
	// A range ends with its volume, so that it has no keys of the load.
	read := func(ctx context.Context, i int64, opt clientv3.OpOption, limit int64) error {
		v := interval{i, min(keys.to, s.volume(i*volumes/s.keys).to)}
		resp, err := client.Get(ctx, s.key(i), clientv3.WithRange(s.key(v.to-1)+"\x00"), opt)
		if err != nil {
			return err
		}
		if want := s.count(v); resp.Count != want || int64(len(resp.Kvs)) != min(want, limit) {
			return fmt.Errorf("from %q: got %d keys and the count %d, but there are %d", s.key(i), len(resp.Kvs), resp.Count, want)
		}
		return tc.ErrOf(s.check(v, resp.Kvs, true))
	}
	return []probe{
		{name: "get", times: 2000, readsKeys: true, send: func(ctx context.Context, i int64) error { return s.checkGet(ctx, client, i) }},
		{name: "put", times: 500, send: func(ctx context.Context, i int64) error {
			for !s.rewritten(i) { // writing that value again leaves the model true
				i = keys.from + (i+1-keys.from)%keys.size()
			}
			return tc.ErrOf(client.Put(ctx, s.key(i), string(s.appendRewritten(nil, i))))
		}},
		{name: "page", times: 100, readsKeys: true, send: func(ctx context.Context, i int64) error { return read(ctx, i, clientv3.WithLimit(pageKeys), pageKeys) }},
		{name: "count", times: 100, readsKeys: true, send: func(ctx context.Context, i int64) error { return read(ctx, i, clientv3.WithCountOnly(), 0) }},
		{name: "new watch", times: 1000, send: func(ctx context.Context, i int64) error {
			resp := <-client.Watch(ctx, s.key(i), clientv3.WithRange(s.key(keys.to-1)+"\x00"), clientv3.WithCreatedNotify())
			if !resp.Created {
				return errors.Join(errors.New("the watch was not created"), resp.Err(), ctx.Err())
			}
			return nil
		}},
		{name: "/health", times: 500, send: func(ctx context.Context, _ int64) error {
			return tc.ErrOf(tc.Request{Method: "GET", URL: n.ClientURL() + "/health"}.Send(ctx))
		}},
		{name: "endpoint status", times: 1000, send: func(ctx context.Context, _ int64) error { return tc.ErrOf(s.c.MemberStatus(ctx, n)) }},
		{name: "doctor", times: 5, send: func(context.Context, int64) error {
			const warnings = 3 // an exit status; nodes that share a machine cause some
			if cmd := s.c.Braid("doctor", "--endpoints="+n.ClientURL()); cmd.Wait() != 0 && cmd.Wait() != warnings {
				return errors.New(cmd.String())
			}
			return nil
		}},
	}
}

// run sends a probe's requests one by one, and returns their cost. The keys are the same in each call.
func (p probe) run(m meter, keys interval) cost {
	s := m.s
	s.doing("%s", p.name)
	random := rand.New(rand.NewPCG(uint64(len(p.name)), uint64(p.times)))
	var slow int
	c := m.measure(func() {
		for range p.times {
			ctx, cancel := context.WithTimeout(s.ctx, defaultTimeout)
			err := p.send(ctx, keys.from+random.Int64N(keys.size()))
			cancel()
			tc.Must(s.t, s.ctx.Err())
			if tooSlow(err) {
				slow++
			} else if err != nil {
				s.t.Fatalf("%s: %v", p.name, err)
			}
		}
	})
	if slow > 0 {
		s.miss("%s: %d of %d requests timed out or were refused", p.name, slow, p.times)
	}
	return c
}

func (s *stage) requests() {
	s.settle()
	m := s.clusterMeter()
	s.note("CPU under the load alone", m.idle.cpuSeconds, "cores")
	for _, p := range s.probes(s.c.Nodes[0], s.all()) {
		s.add(p.run(m, s.all()).cpuPer(p.name+", CPU", p.times, requestGrowthMax))
	}
}
