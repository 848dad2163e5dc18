package operatorday

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// version is a key's state. The zero value means that the key is absent.
type version struct {
	value                string
	create, mod, version int64
	lease                clientv3.LeaseID
}

func versionOf(kv *mvccpb.KeyValue) version {
	if kv.Version == 0 {
		return version{}
	}
	return version{string(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, clientv3.LeaseID(kv.Lease)}
}

// keySet is all keys at a revision, or the changes of one.
type keySet map[string]version

func (s keySet) apply(changes keySet) {
	for key, v := range changes {
		if s[key] = v; v == (version{}) {
			delete(s, key)
		}
	}
}

func (s keySet) diff(got keySet) error {
	for _, set := range []keySet{s, got} {
		for key := range set {
			if _, changed := got[key]; s[key] != got[key] || !changed {
				return fmt.Errorf("%d keys, want %d; %s is %+v, want %+v", len(got), len(s), key, got[key], s[key])
			}
		}
	}
	if len(s) != len(got) {
		return fmt.Errorf("%d keys, want %d", len(got), len(s))
	}
	return nil
}

// model is the source's history, which the source itself forgets at a compaction.
type model struct {
	// changes and access are indexed by revision. access has the states between a revision and the next.
	changes []keySet
	access  [][]access
	keys    keySet
	// ttl has every lease that was granted; no id is used twice.
	ttl     map[clientv3.LeaseID]int64
	revoked map[clientv3.LeaseID]bool
}

func newModel(a access) *model {
	return &model{changes: make([]keySet, 2), access: [][]access{{a}, {a}}, keys: keySet{},
		ttl: map[clientv3.LeaseID]int64{}, revoked: map[clientv3.LeaseID]bool{}}
}

func (m *model) revision() int64 { return int64(len(m.changes) - 1) }

func (m *model) currentAccess() access {
	states := m.access[m.revision()]
	return states[len(states)-1]
}

func (m *model) setAccess(a access) { m.access[m.revision()] = append(m.access[m.revision()], a) }

// commit adds a revision, unless nothing changes. Of a put, it reads the value and the lease.
func (m *model) commit(changes keySet) {
	if len(changes) == 0 {
		return
	}
	rev := m.revision() + 1
	for key, v := range changes {
		if old, exists := m.keys[key]; v != (version{}) {
			if v.create, v.mod, v.version = rev, rev, old.version+1; exists {
				v.create = old.create
			}
			changes[key] = v
		}
	}
	m.keys.apply(changes)
	m.access = append(m.access, []access{m.currentAccess()})
	m.changes = append(m.changes, changes)
}

// deletion returns the changes that delete the matching keys.
func (m *model) deletion(match func(string, version) bool) keySet {
	changes := keySet{}
	for key, v := range m.keys {
		if match(key, v) {
			changes[key] = version{}
		}
	}
	return changes
}

func (m *model) at(rev int64) keySet {
	s := keySet{}
	for _, changes := range m.changes[:rev+1] {
		s.apply(changes)
	}
	return s
}

// checkKeys compares a store's keys at one of its revisions, or 0 for the newest, with the model's at rev.
func (m *model) checkKeys(ctx context.Context, c *clientv3.Client, storeRev, rev int64) error {
	resp, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSerializable(), clientv3.WithRev(storeRev))
	if err != nil {
		return err
	}
	got := keySet{}
	for _, kv := range resp.Kvs {
		got[string(kv.Key)] = versionOf(kv)
	}
	if err := m.at(rev).diff(got); err != nil {
		return fmt.Errorf("at revision %d: %w", rev, err)
	}
	return nil
}

// checkEvents compares a store's events from one revision through another.
func (m *model) checkEvents(ctx context.Context, c *clientv3.Client, from, through int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	got := map[int64]keySet{}
	for watch := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(from)); from <= through && got[through] == nil; {
		resp, ok := <-watch
		if !ok || resp.Err() != nil {
			return fmt.Errorf("the watch from revision %d ended after %d revisions: %v", from, len(got), resp.Err())
		}
		for _, e := range resp.Events {
			if got[e.Kv.ModRevision] == nil {
				got[e.Kv.ModRevision] = keySet{}
			}
			got[e.Kv.ModRevision][string(e.Kv.Key)] = versionOf(e.Kv)
		}
	}
	for rev := from; rev <= through; rev++ {
		if err := m.changes[rev].diff(got[rev]); err != nil {
			return fmt.Errorf("events of revision %d: %w", rev, err)
		}
	}
	return nil
}

// checkLeases checks that each lease with keys at rev exists with just those keys. It returns those with a wrong TTL.
func (m *model) checkLeases(ctx context.Context, c *clientv3.Client, rev int64) (wrongTTL []clientv3.LeaseID, err error) {
	attached := map[clientv3.LeaseID][]string{}
	state := m.at(rev)
	for _, key := range slices.Sorted(maps.Keys(state)) {
		if id := state[key].lease; id != 0 {
			attached[id] = append(attached[id], key)
		}
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(32)
	for id, want := range attached {
		group.Go(func() error {
			resp, err := c.TimeToLive(ctx, id, clientv3.WithAttachedKeys())
			if err != nil {
				return err
			}
			var got []string
			for _, key := range resp.Keys {
				got = append(got, string(key))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("lease %d has the keys %.200s, want %.200s", id, strings.Join(got, " "), strings.Join(want, " "))
			}
			mu.Lock()
			defer mu.Unlock()
			if resp.GrantedTTL != m.ttl[id] {
				wrongTTL = append(wrongTTL, id)
			}
			return nil
		})
	}
	err = group.Wait()
	return wrongTTL, err
}
