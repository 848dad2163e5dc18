// Package mvccmem implements mvcc.Store in memory, for the simulator and for tests.
package mvccmem

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/google/btree"

	"braid/mvcc"
)

// Store is an mvcc.Store in memory: the plainest implementation of the contract, kept as the model
// that the engine is compared with and as the engine of the simulator, which creates, flushes and
// crashes thousands of them. It has the engine's durability, without a disk: a batch is visible
// at once and survives Crash only after Flush.
//
// State lives in copy-on-write trees, so that Flush, Crash and an import are O(1) in the amount
// of data. All methods may be called from any goroutine; mu guards everything.
type Store struct {
	mu   sync.RWMutex
	live state // visible
	disk state // what Crash returns to
}

// state is one state of the store. Versions are immutable and shared between states.
type state struct {
	versions  *btree.BTreeG[*mvcc.Version] // by key, then newest first
	events    *btree.BTreeG[*mvcc.Version] // by (Mod, Sub): the revision index
	records   *btree.BTreeG[record]
	positions map[uint64][]byte // never mutated in place once shared; see batch commit
	logical   int64             // sum of LogicalSize over versions
	keys      int64             // running count of live keys
}

// degree is the fan-out of the trees: small, because a write after a Flush copies the nodes on
// its path.
const degree = 16

// New returns an empty store.
func New() *Store {
	s := &Store{live: state{
		versions:  btree.NewG(degree, versionLess),
		events:    btree.NewG(degree, eventLess),
		records:   btree.NewG(degree, record.less),
		positions: map[uint64][]byte{},
	}}
	s.disk = s.live.clone()
	return s
}

// cloneVersion copies the version and, into one allocation, its slices.
func cloneVersion(v *mvcc.Version) *mvcc.Version {
	c := *v
	buf := make([]byte, 0, len(v.Key)+len(v.Value))
	buf = append(append(buf, v.Key...), v.Value...)
	c.Key = buf[:len(v.Key):len(v.Key)]
	c.Value = buf[len(v.Key):]
	return &c
}

func versionLess(a, b *mvcc.Version) bool {
	if c := bytes.Compare(a.Key, b.Key); c != 0 {
		return c < 0
	}
	return a.Mod > b.Mod
}

func eventLess(a, b *mvcc.Version) bool {
	if a.Mod != b.Mod {
		return a.Mod < b.Mod
	}
	return a.Sub < b.Sub
}

func (s *state) clone() state {
	return state{versions: s.versions.Clone(), events: s.events.Clone(), records: s.records.Clone(),
		positions: maps.Clone(s.positions), logical: s.logical, keys: s.keys}
}

// put adds a version and its index record. It reports a slot that belongs to another key.
func (s *state) put(v *mvcc.Version) error {
	if old, ok := s.events.Get(v); ok && !bytes.Equal(old.Key, v.Key) {
		return fmt.Errorf("%w: revision %d.%d holds %q, wanted by %q", mvcc.ErrSlotTaken, v.Mod, v.Sub, old.Key, v.Key)
	}
	if old, ok := s.versions.ReplaceOrInsert(v); ok {
		s.logical -= old.LogicalSize()
		s.events.Delete(old) // a rewrite may move the event within its revision
	}
	s.events.ReplaceOrInsert(v)
	s.logical += v.LogicalSize()
	return nil
}

func (s *state) remove(v *mvcc.Version) {
	if old, ok := s.versions.Delete(v); ok {
		s.events.Delete(old)
		s.logical -= old.LogicalSize()
	}
}

// write is put for a version of a batch. A repeated version counts once.
func (s *state) write(v *mvcc.Version) error {
	old, repeated := s.versions.Get(v)
	if err := s.put(v); err != nil {
		return err
	}
	if repeated {
		s.keys -= keysAdded(old)
	}
	s.keys += keysAdded(v)
	return nil
}

// keysAdded is how a version changes the number of live keys if it follows its predecessor.
func keysAdded(v *mvcc.Version) int64 {
	switch {
	case v.Tombstone():
		return -1
	case v.Version == 1:
		return 1
	}
	return 0
}

// count returns the number of keys of span that are alive at a revision.
func (s *state) count(span mvcc.Span, at mvcc.Revision) (n int64) {
	s.visit(span, at, func(v *mvcc.Version) bool {
		if !v.Tombstone() {
			n++
		}
		return true
	})
	return n
}

// visit calls fn with the newest version <= at of each key of span, tombstones included.
func (s *state) visit(span mvcc.Span, at mvcc.Revision, fn func(v *mvcc.Version) bool) {
	var done *mvcc.Version // whose key needs no further version
	s.versions.AscendGreaterOrEqual(&mvcc.Version{Key: span.Start, Mod: mvcc.Latest}, func(v *mvcc.Version) bool {
		if span.End != nil && bytes.Compare(v.Key, span.End) >= 0 {
			return false
		}
		if v.Mod > at || (done != nil && bytes.Equal(done.Key, v.Key)) {
			return true
		}
		done = v
		return fn(v)
	})
}

// spanVersions returns every version of span, by key and newest first.
func (s *state) spanVersions(span mvcc.Span) []*mvcc.Version {
	var all []*mvcc.Version
	s.versions.AscendGreaterOrEqual(&mvcc.Version{Key: span.Start, Mod: mvcc.Latest}, func(v *mvcc.Version) bool {
		if span.End != nil && bytes.Compare(v.Key, span.End) >= 0 {
			return false
		}
		all = append(all, v)
		return true
	})
	return all
}

// Get implements mvcc.Reader.
func (s *Store) Get(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	found := s.newest(key, at)
	if found == nil {
		return mvcc.Version{}, false, nil
	}
	return *cloneVersion(found), true, nil
}

// Head implements mvcc.Reader.
func (s *Store) Head(key []byte, at mvcc.Revision) (mvcc.Version, bool, error) {
	v := s.newest(key, at)
	if v == nil {
		return mvcc.Version{}, false, nil
	}
	head := *v
	head.Key, head.Value = key, nil
	return head, true, nil
}

// GetEach implements mvcc.Reader.
func (s *Store) GetEach(keys [][]byte, at mvcc.Revision, values bool, fn func(mvcc.Lookup) bool) error {
	get := s.Head
	if values {
		get = s.Get
	}
	for _, key := range keys {
		v, found, err := get(key, at)
		if err != nil {
			return err
		}
		var l mvcc.Lookup
		if found {
			l.Version = &v
		}
		if !fn(l) {
			break
		}
	}
	return nil
}

// StoredCount implements mvcc.CountingReader. The store keeps no counts, so the caller scans the whole span.
func (s *Store) StoredCount(span mvcc.Span, _ mvcc.Revision) (n mvcc.KeyCount, end []byte, known bool) {
	return n, span.End, false
}

// newest returns the shared version that Get finds, or nil.
func (s *Store) newest(key []byte, at mvcc.Revision) (found *mvcc.Version) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.live.versions.AscendGreaterOrEqual(&mvcc.Version{Key: key, Mod: at}, func(v *mvcc.Version) bool {
		if bytes.Equal(v.Key, key) {
			found = v
		}
		return false
	})
	return found
}

// Scan implements mvcc.Reader. fn runs without the store's lock and may use the store.
func (s *Store) Scan(span mvcc.Span, at mvcc.Revision, opts mvcc.ScanOptions, fn func(v *mvcc.Version) bool) error {
	var found []*mvcc.Version
	s.mu.RLock()
	s.live.visit(span, at, func(v *mvcc.Version) bool {
		if opts.Tombstones || !v.Tombstone() {
			found = append(found, v)
		}
		return true
	})
	s.mu.RUnlock()
	if opts.Backward {
		slices.Reverse(found)
	}
	for _, v := range found {
		c := *v
		if opts.KeysOnly {
			c.Value = nil
		}
		if !fn(&c) {
			return nil
		}
	}
	return nil
}

// Count implements mvcc.Reader.
func (s *Store) Count(span mvcc.Span, at mvcc.Revision) (int64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.live.count(span, at), nil
}

// Positions returns the visible position of every group.
func (s *Store) Positions() map[uint64][]byte {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.live.positions)
}

// Position returns the visible position of a group.
func (s *Store) Position(group uint64) ([]byte, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	p, ok := s.live.positions[group]
	return p, ok
}

// DurablePositionsOf is DurablePosition for several groups. It never fails.
func (s *Store) DurablePositionsOf(groups []uint64) (map[uint64][]byte, error) {
	found := map[uint64][]byte{}
	for _, g := range groups {
		if p, ok := s.DurablePosition(g); ok {
			found[g] = p
		}
	}
	return found, nil
}

// DurablePosition returns the position of a group that a crash would come back to (D6).
func (s *Store) DurablePosition(group uint64) ([]byte, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	p, ok := s.disk.positions[group]
	return p, ok
}

// LogicalBytes is the sum of LogicalSize over all versions.
func (s *Store) LogicalBytes() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.live.logical
}

// LiveKeys is the running count of live keys. Like the engine's, it takes versions at face value unless AddKeys corrects it.
func (s *Store) LiveKeys() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.live.keys
}

// Flush makes everything visible durable.
func (s *Store) Flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disk = s.live.clone()
}

// Crash returns what a restart after a crash finds: the state at the last Flush, whole batches
// only. The old store stays usable by whoever still holds it, and shares nothing mutable.
func (s *Store) Crash() *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &Store{live: s.disk.clone(), disk: s.disk.clone()}
}

// NewBatch implements mvcc.Store.
func (s *Store) NewBatch() mvcc.Batch { return &batch{s: s} }

// batch collects writes; it belongs to one goroutine until Commit.
type batch struct {
	s         *Store
	versions  []*mvcc.Version
	records   []record
	positions map[uint64][]byte
	keys      int64 // sum of AddKeys
	done      bool
}

func (b *batch) Put(v *mvcc.Version) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	if err := v.Check(); err != nil {
		return err
	}
	b.versions = append(b.versions, cloneVersion(v))
	return nil
}

// AddKeys implements mvcc.Batch.
func (b *batch) AddKeys(n int64) { b.keys += n }

func (b *batch) SetPosition(group uint64, position []byte) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	if b.positions == nil {
		b.positions = make(map[uint64][]byte, 1)
	}
	b.positions[group] = append([]byte{}, position...)
	return nil
}

// DeletePosition implements mvcc.Batch.
func (b *batch) DeletePosition(group uint64) error {
	if err := b.SetPosition(group, nil); err != nil {
		return err
	}
	b.positions[group] = nil
	return nil
}

// Commit makes the batch visible. After ErrSlotTaken a part of it may be; the caller stops then.
func (b *batch) Commit() error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	b.done = true
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	for _, v := range b.versions {
		if err := b.s.live.write(v); err != nil {
			return err
		}
	}
	b.s.live.keys += b.keys
	for _, r := range b.records {
		b.s.live.setRecord(r)
	}
	for group, p := range b.positions {
		if p == nil {
			delete(b.s.live.positions, group)
		} else {
			b.s.live.positions[group] = p
		}
	}
	return nil
}

func (b *batch) Close() error {
	b.done = true
	b.versions, b.records, b.positions = nil, nil, nil
	return nil
}

// String prints the visible state, one version a line, then the records and the positions.
func (s *Store) String() string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var b bytes.Buffer
	s.live.versions.Ascend(func(v *mvcc.Version) bool {
		fmt.Fprintln(&b, v)
		return true
	})
	s.live.records.Ascend(func(r record) bool {
		fmt.Fprintf(&b, "record %v: %q\n", r.key, r.value)
		return true
	})
	for _, g := range slices.Sorted(maps.Keys(s.live.positions)) {
		fmt.Fprintf(&b, "position %d: %q\n", g, s.live.positions[g])
	}
	return b.String()
}
