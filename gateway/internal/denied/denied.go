// Package denied computes the keys that a user's roles do not grant. The gateway looks for a lease's keys only there,
// and leaves the verdict on any that it finds to etcd's auth store. So a set may be too large, but never too small.
package denied

import (
	"bytes"
	"errors"
	"slices"
	"sort"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/mvcc"
)

// Keys is a set of keys, as disjoint spans in order. It does not change.
type Keys []mvcc.Span

// firstKey is the least key. As the end of a range, it stands for no end.
var firstKey = []byte{0}

// Ceiling returns the least member that is not below key.
func (k Keys) Ceiling(key []byte) ([]byte, bool) {
	i := sort.Search(len(k), func(i int) bool { return k[i].End == nil || bytes.Compare(k[i].End, key) > 0 })
	switch {
	case i == len(k):
		return nil, false
	case k[i].Contains(key):
		return key, true
	}
	return k[i].Start, true
}

// Contains reports whether key is a member.
func (k Keys) Contains(key []byte) bool {
	member, ok := k.Ceiling(key)
	return ok && bytes.Equal(member, key)
}

// userAccess is a kind of access by one user.
type userAccess struct {
	user string
	kind authpb.Permission_Type // READ or WRITE
}

// Cache holds the sets of one state of users and roles, so at most two for each user. The zero value is ready for use.
type Cache struct {
	mu    sync.Mutex
	store etcdauth.AuthStore
	sets  map[userAccess]Keys
}

// Get returns the keys that are denied to a sender by a store, which must never change. No role grants writes to
// reserved, which is bounded and the same in all calls.
func (c *Cache) Get(store etcdauth.AuthStore, sender *etcdauth.AuthInfo, kind authpb.Permission_Type, reserved mvcc.Span) (Keys, error) {
	if sender.Revision == 0 || sender.Revision < store.Revision() {
		return complement(nil), nil // etcd refuses every key to a missing or outdated token
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.store != store {
		c.store, c.sets = store, map[userAccess]Keys{}
	}
	access := userAccess{sender.Username, kind}
	if keys, ok := c.sets[access]; ok {
		return keys, nil
	}
	spans, err := granted(store, access)
	if errors.Is(err, etcdauth.ErrUserNotFound) {
		return complement(nil), nil // not cached, because certificates can name any number of them
	}
	if err != nil {
		return nil, err
	}
	if kind == authpb.Permission_WRITE {
		spans = without(spans, reserved)
	}
	c.sets[access] = complement(spans)
	return c.sets[access], nil
}

func granted(store etcdauth.AuthStore, access userAccess) (spans []mvcc.Span, err error) {
	user, err := store.UserGet(&pb.AuthUserGetRequest{Name: access.user})
	if err != nil {
		return nil, err
	}
	for _, name := range user.Roles {
		role, err := store.RoleGet(&pb.AuthRoleGetRequest{Role: name})
		if errors.Is(err, etcdauth.ErrRoleNotFound) {
			continue // as in etcd, it grants nothing
		}
		if err != nil {
			return nil, err
		}
		for _, p := range role.Perm {
			switch {
			case p.PermType != access.kind && p.PermType != authpb.Permission_READWRITE:
			case len(p.Key) == 0: // old versions of etcd accepted this, and it matches nothing
			case len(p.RangeEnd) == 0:
				spans = append(spans, mvcc.Key(p.Key))
			case bytes.Equal(p.RangeEnd, firstKey):
				spans = append(spans, mvcc.Span{Start: p.Key})
			default:
				spans = append(spans, mvcc.Span{Start: p.Key, End: p.RangeEnd})
			}
		}
	}
	return spans, nil
}

func without(spans []mvcc.Span, hole mvcc.Span) (rest []mvcc.Span) {
	for _, s := range spans {
		rest = append(rest, s.Intersect(mvcc.Span{End: hole.Start}), s.Intersect(mvcc.Span{Start: hole.End}))
	}
	return rest
}

// complement returns the keys outside some spans, which it reorders.
func complement(spans []mvcc.Span) (keys Keys) {
	spans = slices.DeleteFunc(spans, mvcc.Span.Empty)
	slices.SortFunc(spans, func(a, b mvcc.Span) int { return bytes.Compare(a.Start, b.Start) })
	from := firstKey
	for _, s := range spans {
		if bytes.Compare(from, s.Start) < 0 {
			keys = append(keys, mvcc.Span{Start: from, End: s.Start})
		}
		if s.End == nil {
			return keys
		}
		if bytes.Compare(from, s.End) < 0 {
			from = s.End
		}
	}
	return append(keys, mvcc.Span{Start: from})
}
