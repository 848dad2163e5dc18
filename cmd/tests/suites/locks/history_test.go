//go:build linux

package locks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// version is a value of a key, and the revisions at which it was current.
type version struct {
	*mvccpb.KeyValue
	// until is the revision of the key's next event, and deleted that of its next deletion. Both are 0 without one.
	until, deleted int64
}

// history has every version of every key, in the order of revisions.
type history []*version

func newHistory(events []*mvccpb.Event) (h history) {
	live := map[string][]*version{} // since the key's creation
	for _, e := range events {
		key := string(e.Kv.Key)
		if earlier := live[key]; len(earlier) > 0 {
			earlier[len(earlier)-1].until = e.Kv.ModRevision
		}
		if e.Type == mvccpb.Event_PUT {
			v := &version{KeyValue: e.Kv}
			live[key] = append(live[key], v)
			h = append(h, v)
			continue
		}
		for _, v := range live[key] {
			v.deleted = e.Kv.ModRevision
		}
		delete(live, key)
	}
	return h
}

// queue returns the keys of a name at a revision, oldest first.
func (h history) queue(name string, rev int64) (queue []*version) {
	for _, v := range h {
		if v.ModRevision <= rev && (v.until == 0 || v.until > rev) && strings.HasPrefix(string(v.Key), name+"/") {
			queue = append(queue, v)
		}
	}
	slices.SortFunc(queue, func(a, b *version) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	return queue
}

// owner returns the oldest key of a name at a revision, and fails unless that is the given one.
func (h history) owner(name, key string, rev int64) (*version, error) {
	queue := h.queue(name, rev)
	if len(queue) == 0 {
		return nil, fmt.Errorf("at revision %d, %s has no keys", rev, name)
	}
	if string(queue[0].Key) != key {
		return nil, fmt.Errorf("at revision %d, the oldest key is %s", rev, queue[0].Key)
	}
	return queue[0], nil
}

// checkGrant checks that a grant was true, and that its key lasted through a later revision.
func (h history) checkGrant(cl claim, g grant, keptThrough int64) error {
	v, err := h.owner(cl.name, cl.key(), g.revision)
	switch {
	case err != nil:
		return err
	case g.key != cl.key() || v.Lease != cl.lease:
		return fmt.Errorf("the response names %s, and the key has lease %x", g.key, v.Lease)
	case g.leader != nil && (g.leader.Rev != v.CreateRevision || g.leader.Lease != cl.lease):
		return fmt.Errorf("the response is %v, but the key is %v", g.leader, v.KeyValue)
	case v.deleted != 0 && v.deleted <= keptThrough:
		return fmt.Errorf("granted at revision %d and held through %d, but deleted at %d", g.revision, keptThrough, v.deleted)
	}
	return nil
}

// checkLeader checks a response of Observe, or what a Proclaim has written.
func (h history) checkLeader(name string, kv *mvccpb.KeyValue, rev int64) error {
	v, err := h.owner(name, string(kv.Key), rev)
	if err == nil && (v.ModRevision != kv.ModRevision || v.CreateRevision != kv.CreateRevision || string(v.Value) != string(kv.Value)) {
		err = fmt.Errorf("at revision %d, the leader is %v and not %v", rev, v.KeyValue, kv)
	}
	return err
}

// checkRelease checks that a granted key was gone at a revision.
func (h history) checkRelease(cl claim, g grant, rev int64) error {
	v, err := h.owner(cl.name, cl.key(), g.revision)
	if err == nil && (v.deleted == 0 || v.deleted > rev) {
		err = fmt.Errorf("the key still exists at revision %d", rev)
	}
	return err
}
