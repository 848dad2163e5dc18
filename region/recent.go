package region

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"sync/atomic"

	"braid/mvcc"
)

// Recent remembers of keys that leaders of one store wrote or looked at lately what evaluation
// needs of their newest versions: everything but the value. A put to such a key does not look into
// the engine. All replicas of a store share one, so that its size does not depend on their number,
// and any goroutine may use it.
//
// Whenever a leader evaluates, its entries are what the engine's newest visible state holds: every
// version that is applied goes through recentWriter, and a term begins with a lease of its own on the
// table, so that nothing of an earlier one is seen, nor what a snapshot replaced. Other goroutines add
// what they read only under a reservation, which any change of the key ends (E7).
//
// It is a table of small sets, as a processor's cache is: each write touches it twice, and a list of
// all keys by age would cost more misses of the processor's cache than a look into the engine saves.
// Keys are known by 128 bits of hashes with random seeds, which no two keys ever share in practice,
// so that an entry is one cache line, whatever its key, and nothing for the collector to follow.
type Recent struct {
	seeds   [2]maphash.Seed
	sets    []recentSet
	locks   [256]sync.Mutex // each of every 256th set
	terms   atomic.Uint64
	tickets atomic.Uint64
}

// recentSet holds the keys whose hashes lead here, the one used last first.
type recentSet [4]recentVersion

type recentKey [2]uint64

// recentVersion fills one cache line.
type recentVersion struct {
	hash    recentKey
	term    uint64 // of whose leadership; 0 in a free entry
	mod     mvcc.Revision
	create  mvcc.Revision
	version int64 // 0 after a deletion
	lease   int64
	ticket  uint64 // if not 0, the entry is only a reservation
}

// NewRecent returns a table with room for at least so many keys, in 64 bytes each. With up to four, which
// ones it forgets does not depend on the random seeds of the hashes.
func NewRecent(keys int) *Recent {
	sets := 1
	if ways := len(recentSet{}); keys > ways {
		sets = 1 << bits.Len(uint((keys-1)/ways)) // a power of two
	}
	return &Recent{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, sets: make([]recentSet, sets)}
}

func (r *Recent) hash(key []byte) recentKey {
	return recentKey{maphash.Bytes(r.seeds[0], key), maphash.Bytes(r.seeds[1], key)}
}

// find returns a key's set, locked.
func (r *Recent) find(hash recentKey) (set *recentSet, lock *sync.Mutex) {
	at := hash[0] & uint64(len(r.sets)-1)
	lock = &r.locks[at%uint64(len(r.locks))]
	lock.Lock()
	return &r.sets[at], lock
}

// index returns where a key is, or -1.
func (s *recentSet) index(hash recentKey) int {
	for i := range s {
		if s[i].hash == hash {
			return i
		}
	}
	return -1
}

// front moves an entry to the front.
func (s *recentSet) front(i int) *recentVersion {
	if i > 0 {
		v := s[i]
		copy(s[1:i+1], s[:i])
		s[0] = v
	}
	return &s[0]
}

// recentTerm is one leadership's part of a table; its zero value remembers nothing.
type recentTerm struct {
	table *Recent
	term  uint64
}

// begin starts a leadership. A nil table remembers nothing.
func (r *Recent) begin() recentTerm {
	if r == nil {
		return recentTerm{}
	}
	return recentTerm{r, r.terms.Add(1)}
}

// put replaces the key's entry, or else the one that was used longest ago.
func (s *recentSet) put(v recentVersion) {
	i := s.index(v.hash)
	if i < 0 {
		i = len(s) - 1
	}
	*s.front(i) = v
}

func (s *recentSet) remove(hash recentKey) {
	if i := s.index(hash); i >= 0 {
		copy(s[i:], s[i+1:]) // free entries are the last
		s[len(s)-1] = recentVersion{}
	}
}

func (t recentTerm) entry(hash recentKey, v *mvcc.Version) recentVersion {
	return recentVersion{hash: hash, term: t.term, mod: v.Mod, create: v.Create, version: v.Version, lease: v.Lease}
}

// note remembers a key's newest version, which the group's owner has just read.
func (t recentTerm) note(v *mvcc.Version) {
	if t.table == nil {
		return
	}
	hash := t.table.hash(v.Key)
	set, lock := t.table.find(hash)
	defer lock.Unlock()
	set.put(t.entry(hash, v))
}

// get returns what is known of a key, without its value; false when nothing is.
func (t recentTerm) get(key []byte) (pending, bool) {
	if t.table == nil {
		return pending{}, false
	}
	hash := t.table.hash(key)
	set, lock := t.table.find(hash)
	defer lock.Unlock()
	i := set.index(hash)
	if i < 0 || set[i].term != t.term || set[i].ticket != 0 {
		return pending{}, false
	}
	v := set.front(i)
	return pending{mod: known(v.mod), create: known(v.create), version: v.version, lease: v.lease}, true
}

// reservation is the right to fill in a key's entry with what is read afterwards. The zero value is none.
type reservation struct {
	hash   recentKey
	ticket uint64
}

// reserve returns a reservation, unless the key's version is known. Concurrent readers of a key share one.
func (t recentTerm) reserve(key []byte) reservation {
	hash := t.table.hash(key)
	set, lock := t.table.find(hash)
	defer lock.Unlock()
	if i := set.index(hash); i >= 0 && set[i].term == t.term {
		return reservation{hash, set.front(i).ticket}
	}
	ticket := t.table.tickets.Add(1)
	set.put(recentVersion{hash: hash, term: t.term, ticket: ticket})
	return reservation{hash, ticket}
}

// fill remembers what was read under a reservation, if that still stands. A zero version says that the key does not
// exist.
func (t recentTerm) fill(r reservation, v *mvcc.Version) {
	set, lock := t.table.find(r.hash)
	defer lock.Unlock()
	if i := set.index(r.hash); i >= 0 && set[i].ticket == r.ticket {
		set.put(t.entry(r.hash, v))
	}
}

// recentWriter is the applier's end of a replica's recentTerm.
//
// It holds back a batch's changes until the batch is visible. If the table got them earlier, an entry could be
// evicted, reserved again and filled from the state before the batch, and nothing would correct it.
type recentWriter struct {
	recentTerm
	staged []recentVersion // one without a revision removes its key
}

// stagedKeptMax is how many changes a replica keeps room for.
const stagedKeptMax = 256

// stage takes a version that is being applied.
func (w *recentWriter) stage(v *mvcc.Version) {
	if w.table != nil {
		w.staged = append(w.staged, w.entry(w.table.hash(v.Key), v))
	}
}

// forget is stage for a version that nobody is likely to ask for.
func (w *recentWriter) forget(key []byte) { w.stage(&mvcc.Version{Key: key}) }

// publish must follow the commit of every batch, before anything is evaluated.
func (w *recentWriter) publish() {
	for _, v := range w.staged {
		set, lock := w.table.find(v.hash)
		if v.mod == 0 {
			set.remove(v.hash)
		} else {
			set.put(v)
		}
		lock.Unlock()
	}
	if w.staged = w.staged[:0]; cap(w.staged) > stagedKeptMax {
		w.staged = nil
	}
}
