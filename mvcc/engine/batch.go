package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"braid/mvcc"
	"braid/mvcc/storedcount"
)

// batch is one set of writes. It belongs to one goroutine.
//
// A memtable looks for an entry's place from where the entry before went, so that neighbours cost a fraction
// of what others do. A put and its index record are none; so each space has a part of its own.
type batch struct {
	e     *Engine
	b     *pebble.Batch // versions and positions; with Commit all
	parts [partsMax]*pebble.Batch
	done  bool
	began time.Time // set only for OnCommit
	delta totals    // what the batch changes
	// mixWeight is what the batch adds to the engine's valueMix.
	mixWeight int64
	// versionBytes is the size of the keys and values of the versions' records.
	versionBytes int64
	// Slots are (Mod, Sub). Batches are normally written in slot order; only one that is not has
	// to look for a slot it used twice.
	lastMod, lastSub int64
	minMod           int64
	unordered        bool
	// repeated has the keys of stored records whose slots the batch writes again.
	repeated [][]byte
	counts   storedcount.Changes
	// miscounts says that some version does not follow its predecessor.
	miscounts bool
}

const (
	partIndex = iota
	partLeases
	partRecords
	partsMax
)

// part returns the part of a space.
func (b *batch) part(i int) *pebble.Batch {
	if b.parts[i] == nil {
		b.parts[i] = b.e.db.NewBatch()
	}
	return b.parts[i]
}

// join puts the parts together.
func (b *batch) join() error {
	for _, p := range b.parts {
		if p == nil {
			continue
		}
		if err := b.b.Apply(p, nil); err != nil {
			return fmt.Errorf("engine: batch: %w", err)
		}
	}
	return nil
}

// NewBatch implements mvcc.Store.
func (e *Engine) NewBatch() mvcc.Batch { return e.newBatch() }

func (e *Engine) newBatch() *batch {
	b := &batch{e: e, b: e.db.NewBatch()}
	if e.o.OnCommit != nil {
		b.began = time.Now()
	}
	return b
}

// Put implements mvcc.Batch.
func (b *batch) Put(v *mvcc.Version) error {
	if err := b.putUnindexed(v); err != nil {
		return err
	}
	op := b.part(partIndex).SetDeferred(indexKeyLen, 1+len(v.Key))
	appendIndexKey(op.Key[:0], v.Mod, v.Sub)
	op.Value[0] = plain1
	copy(op.Value[1:], v.Key)
	if err := op.Finish(); err != nil {
		return fmt.Errorf("engine: put %q: %w", v.Key, err)
	}
	mod := int64(v.Mod)
	switch {
	case b.lastMod == 0:
		b.minMod = mod
	case mod < b.lastMod || (mod == b.lastMod && v.Sub <= b.lastSub):
		b.unordered = true
		b.minMod = min(b.minMod, mod)
	}
	if mod > b.lastMod || (mod == b.lastMod && v.Sub > b.lastSub) {
		b.lastMod, b.lastSub = mod, v.Sub // the highest slot so far
	}
	return nil
}

// putUnindexed writes all of a version but its record in the revision index.
func (b *batch) putUnindexed(v *mvcc.Version) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	if err := v.Check(); err != nil {
		return err
	}
	if err := b.putVersion(v); err != nil {
		return fmt.Errorf("engine: put %q: %w", v.Key, err)
	}
	if v.Lease != 0 {
		if err := b.attach(v.Lease, v.Key); err != nil {
			return err
		}
	}
	b.delta.put(v)
	b.counts.Put(v)
	b.mixWeight += mixWeight(len(v.Value))
	return nil
}

func (b *batch) putVersion(v *mvcc.Version) error {
	var room [256]byte // most keys need no allocation
	key := appendMetadata(appendPrefix(room[:0], v.Key), v)
	op := b.b.SetDeferred(len(key), len(v.Value))
	copy(op.Key, key)
	copy(op.Value, v.Value)
	b.versionBytes += int64(len(key) + len(v.Value))
	return op.Finish()
}

// AddKeys implements mvcc.Batch.
func (b *batch) AddKeys(n int64) {
	b.delta.keys += n
	b.miscounts = true
}

// SetPosition implements mvcc.Batch.
func (b *batch) SetPosition(group uint64, position []byte) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	op := b.b.SetDeferred(positionKeyLn, 1+len(position))
	appendPositionKey(op.Key[:0], group)
	op.Value[0] = plain1
	copy(op.Value[1:], position)
	if err := op.Finish(); err != nil {
		return fmt.Errorf("engine: set position of group %d: %w", group, err)
	}
	return nil
}

// DeletePosition implements mvcc.Batch.
func (b *batch) DeletePosition(group uint64) error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	if err := b.b.Delete(appendPositionKey(nil, group), nil); err != nil {
		return fmt.Errorf("engine: delete position of group %d: %w", group, err)
	}
	return nil
}

// Commit implements mvcc.Batch. Nothing of the batch is visible after an error.
func (b *batch) Commit() error {
	if b.done {
		return mvcc.ErrBatchDone
	}
	b.done = true
	if observe := b.e.o.OnCommit; observe != nil {
		built := time.Since(b.began)
		defer func() {
			total := time.Since(b.began)
			observe(total, total-built)
		}()
	}
	if err := b.checkSlots(); err != nil {
		return err
	}
	if err := b.e.unflushed.note(b.b, b.versionBytes); err != nil {
		return fmt.Errorf("engine: batch: %w", err)
	}
	if err := b.deleteRepeated(); err != nil {
		return fmt.Errorf("engine: batch: %w", err)
	}
	if err := b.join(); err != nil {
		return err
	}
	b.e.mix.add(b.mixWeight)
	if b.lastMod != 0 {
		defer b.e.summaries.Forget(mvcc.Revision(b.minMod), mvcc.Revision(b.lastMod))
	}
	size := b.b.Len()
	if err := b.commitCounted(); err != nil {
		return err
	}
	// Waits would add up while the buckets of the counts are held, and for positions alone, which are written on Raft
	// workers and under store-wide locks.
	if b.lastMod != 0 || b.delta != (totals{}) {
		b.e.throttle.wait(size)
	}
	return nil
}

// commit applies a Pebble batch together with its change of the totals. The caller waits for the throttle.
func (e *Engine) commit(b *pebble.Batch, delta totals, maxMod int64) error {
	if e.o.ReturnFailures {
		if err := e.awaitRoom(); err != nil {
			return err
		}
	}
	if delta != (totals{}) {
		var sum [2 * binary.MaxVarintLen64]byte
		if err := b.Merge(keyTotals, appendSum(sum[:0], delta), nil); err != nil {
			return fmt.Errorf("engine: commit: %w", err)
		}
	}
	// Raised before the batch is visible: whoever sees a slot below maxMod looks it up.
	raise(&e.maxMod, maxMod)
	n := int64(b.Len())
	if err := b.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("engine: commit: %w", err)
	}
	e.count(delta)
	e.backlog.duringFlush.Add(n)
	e.backlog.written.Add(max(delta.bytes, 0))
	e.wrote(n)
	return nil
}

// commitReplacing is commit for a batch that deletes or overwrites what others may be reading. Pebble 2.1.7 can flush a
// batch before it is visible, and then drops what the batch replaces, so that reads find older data or none. A Pebble
// snapshot keeps that data. It costs a search for LSM compactions, which plain puts of versions do not need.
func (e *Engine) commitReplacing(b *pebble.Batch, delta totals, maxMod int64) error {
	visible := e.db.NewSnapshot()
	return errors.Join(e.commit(b, delta, maxMod), visible.Close())
}

// Close implements mvcc.Batch.
func (b *batch) Close() error {
	if b.b == nil {
		return mvcc.ErrBatchDone
	}
	b.counts.Reset()
	err := b.b.Close()
	for _, p := range b.parts {
		if p != nil {
			err = errors.Join(err, p.Close())
		}
	}
	*b = batch{done: true}
	return err
}

// checkSlots enforces R1: a slot of the revision index that belongs to another key is a stop.
// Slots that may have been used are looked up. One that already holds the same key is a repetition, and does not count
// twice in the totals.
func (b *batch) checkSlots() error {
	if b.lastMod == 0 {
		return nil
	}
	free, err := b.e.slots.claim(b)
	if err != nil || free {
		return err
	}
	if b.unordered {
		if err := b.checkOwnSlots(); err != nil {
			return err
		}
	}
	maxMod := b.e.maxMod.Load()
	if b.minMod > maxMod {
		return nil
	}
	// The bounds keep the lookups out of all tables but those with the end of the index.
	it, err := b.e.src.newIter(&pebble.IterOptions{
		LowerBound: appendIndexKey(nil, mvcc.Revision(b.minMod), 0), UpperBound: []byte{spaceIndex + 1}})
	if err != nil {
		return fmt.Errorf("engine: %w", err)
	}
	err = b.eachSlot(func(slot, record []byte) error {
		if rev, _, err := decodeIndexKey(slot); err != nil || int64(rev) > maxMod {
			return err
		}
		if !it.SeekPrefixGE(slot) {
			return nil
		}
		old, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if !bytes.Equal(old, record) {
			return slotTaken(slot, old, record)
		}
		return b.uncount(slot, record)
	})
	if err = errors.Join(err, it.Close()); err != nil {
		return fmt.Errorf("engine: check revision index: %w", err)
	}
	return nil
}

func slotTaken(slot, old, record []byte) error {
	return fmt.Errorf("%w: %v holds %q, wanted by %q", mvcc.ErrSlotTaken, prettyKey(slot), old[1:], record[1:])
}

// uncount takes the version that a repetition replaces out of the totals.
func (b *batch) uncount(slot, record []byte) error {
	rev, sub, err := decodeIndexKey(slot)
	if err != nil {
		return err
	}
	it, err := b.e.db.NewIter(nil)
	if err != nil {
		return err
	}
	v := mvcc.Version{Key: record[1:]}
	for ok := it.SeekPrefixGE(appendSeekKey(nil, v.Key, rev)); ok && err == nil && keyRevision(it.Key()) == rev; ok = it.Next() {
		if err = readVersion(it, &v); err == nil && v.Sub == sub {
			var t totals
			t.put(&v)
			b.delta.subtract(t)
			b.repeated = append(b.repeated, bytes.Clone(it.Key()))
		}
	}
	return b.e.finish(it, err)
}

// deleteRepeated puts the deletion of repeated versions ahead of the batch. Their keys may differ from the new ones,
// and MVCC GC would remove the index record that both share.
func (b *batch) deleteRepeated() (err error) {
	if len(b.repeated) == 0 {
		return nil
	}
	rest := b.b
	b.b = b.e.db.NewBatch()
	for _, key := range b.repeated {
		err = errors.Join(err, b.b.Delete(key, nil))
	}
	return errors.Join(err, b.b.Apply(rest, nil), rest.Close())
}

// checkOwnSlots finds a slot that the batch itself gives to two keys.
func (b *batch) checkOwnSlots() error {
	seen := make(map[string][]byte)
	return b.eachSlot(func(slot, record []byte) error {
		if old, ok := seen[string(slot)]; ok && !bytes.Equal(old, record) {
			return slotTaken(slot, old, record)
		}
		seen[string(slot)] = record
		return nil
	})
}

// eachSlot calls fn with the index records of the batch, in the order they were put.
func (b *batch) eachSlot(fn func(slot, record []byte) error) error {
	if b.parts[partIndex] == nil {
		return nil
	}
	r := b.parts[partIndex].Reader()
	for {
		_, key, value, ok, err := r.Next()
		if err != nil || !ok {
			return err
		}
		if err := fn(key, value); err != nil {
			return err
		}
	}
}
