package auth

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
)

// Settings are named and encoded as etcd does in its database: BUCKET/KEY.
const (
	enabledName  = "auth/authEnabled"
	revisionName = "auth/authRevision"
	userPrefix   = "authUsers/"
	rolePrefix   = "authRoles/"
	// disabledName counts how often authentication was turned off, which ends all tokens: a node may learn of that
	// together with its being turned on again. It is no part of snapshots.
	disabledName = "auth/disabled"
)

// AffectsAccess reports whether a setting holds a user, a role or the state of authentication.
func AffectsAccess(s pdpb.Setting) bool {
	return s.Name == enabledName || strings.HasPrefix(s.Name, userPrefix) || strings.HasPrefix(s.Name, rolePrefix)
}

// records is the state of users and roles as etcd's auth store wants to have it. Values do not change, they are
// replaced.
type records struct {
	mu     sync.RWMutex // held by the transactions that etcd's auth store begins
	values map[string][]byte
	before map[string][]byte // of an edit: what it began with
}

func newRecords(settings []pdpb.Setting) *records {
	r := &records{values: make(map[string][]byte, len(settings))}
	for _, s := range settings {
		r.values[s.Name] = s.Value
	}
	return r
}

// edit returns a copy to be written to.
func (r *records) edit() *records {
	return &records{values: maps.Clone(r.values), before: r.values}
}

// changes are what was written to an edit, by name.
func (r *records) changes() []pdpb.Setting {
	var list []pdpb.Setting
	for name, v := range r.values {
		if old, ok := r.before[name]; !ok || !bytes.Equal(v, old) {
			list = append(list, pdpb.Setting{Name: name, Value: v})
		}
	}
	for name := range r.before {
		if _, ok := r.values[name]; !ok {
			list = append(list, pdpb.Setting{Name: name})
		}
	}
	slices.SortFunc(list, func(a, b pdpb.Setting) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// named returns the names with a prefix, in order.
func (r *records) named(prefix string) []string {
	var names []string
	for name := range r.values {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// The rest implements etcd's AuthBackend and its transactions. Messages that come from here may be changed by
// who gets them.
var (
	_ etcdauth.AuthBackend = (*records)(nil)
	_ etcdauth.AuthReadTx  = (*records)(nil)
	_ etcdauth.AuthBatchTx = (*records)(nil)
)

func (r *records) CreateAuthBuckets()            {}
func (r *records) ForceCommit()                  {}
func (r *records) ReadTx() etcdauth.AuthReadTx   { return r }
func (r *records) BatchTx() etcdauth.AuthBatchTx { return r }

func (r *records) Lock()    { r.mu.Lock() }
func (r *records) Unlock()  { r.mu.Unlock() }
func (r *records) RLock()   { r.mu.RLock() }
func (r *records) RUnlock() { r.mu.RUnlock() }

func (r *records) GetUser(name string) *authpb.User {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.UnsafeGetUser(name)
}

func (r *records) GetAllUsers() []*authpb.User {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.UnsafeGetAllUsers()
}

func (r *records) GetRole(name string) *authpb.Role {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.UnsafeGetRole(name)
}

func (r *records) GetAllRoles() []*authpb.Role {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.UnsafeGetAllRoles()
}

func (r *records) UnsafeReadAuthEnabled() bool { return slices.Equal(r.values[enabledName], []byte{1}) }

func (r *records) UnsafeReadAuthRevision() uint64 {
	if v := r.values[revisionName]; len(v) == 8 {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

func (r *records) UnsafeGetUser(name string) *authpb.User {
	u := &authpb.User{}
	if !r.get(userPrefix+name, u) {
		return nil
	}
	return u
}

func (r *records) UnsafeGetRole(name string) *authpb.Role {
	role := &authpb.Role{}
	if !r.get(rolePrefix+name, role) {
		return nil
	}
	return role
}

func (r *records) UnsafeGetAllUsers() []*authpb.User {
	var list []*authpb.User
	for _, name := range r.named(userPrefix) {
		list = append(list, r.UnsafeGetUser(name[len(userPrefix):]))
	}
	return list
}

func (r *records) UnsafeGetAllRoles() []*authpb.Role {
	var list []*authpb.Role
	for _, name := range r.named(rolePrefix) {
		list = append(list, r.UnsafeGetRole(name[len(rolePrefix):]))
	}
	return list
}

func (r *records) UnsafeSaveAuthEnabled(enabled bool) {
	if !enabled && r.UnsafeReadAuthEnabled() {
		n, _ := binary.Uvarint(r.values[disabledName])
		r.values[disabledName] = binary.AppendUvarint(nil, n+1)
	}
	r.values[enabledName] = []byte{0}
	if enabled {
		r.values[enabledName] = []byte{1}
	}
}

func (r *records) UnsafeSaveAuthRevision(rev uint64) {
	r.values[revisionName] = binary.BigEndian.AppendUint64(nil, rev)
}

func (r *records) UnsafePutUser(u *authpb.User) { r.put(userPrefix+string(u.Name), u) }
func (r *records) UnsafePutRole(u *authpb.Role) { r.put(rolePrefix+string(u.Name), u) }
func (r *records) UnsafeDeleteUser(name string) { delete(r.values, userPrefix+name) }
func (r *records) UnsafeDeleteRole(name string) { delete(r.values, rolePrefix+name) }

func (r *records) get(name string, m proto.Message) bool {
	v, ok := r.values[name]
	if !ok {
		return false
	}
	// pd's log has checksums, and what wrote this marshalled a message of the same type.
	if err := proto.Unmarshal(v, m); err != nil {
		panic(fmt.Sprintf("auth: setting %q: %v", name, err))
	}
	return true
}

func (r *records) put(name string, m proto.Message) {
	v, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("auth: setting %q: %v", name, err)) // a name that is no UTF-8 does not come this far
	}
	r.values[name] = v
}
