package large

import (
	"bytes"
	"fmt"
	"math"
	"sort"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/tests/dataset"
)

const mib, gib = 1 << 20, 1 << 30

var dataSets = []dataset.Set{dataset.Files, dataset.Objects}

const (
	// The keys form equal volumes, each under a prefix with one digit.
	volumes = 10
	// Each run of the delete stage removes the next of these volumes.
	firstDoomed, doomedMax = 4, 4
	// Ageing changes one key in each block, which makes 2%. It deletes a fifth of those, and rewrites the others.
	blockKeys, deleteEvery = 50, 5
	// loadMark is in the keys of the checked load, and in no others.
	loadMark = "~"
)

// model computes what the store must hold after ageing, so that verification needs no memory.
type model struct {
	set  dataset.Set
	keys int64
	// deletedVolumes counts from firstDoomed.
	deletedVolumes int64
}

func newModel(set dataset.Set, scale float64) model {
	const unit = volumes * blockKeys
	return model{set: set, keys: int64(math.Ceil(math.Round(float64(set.FullKeys)*scale)/unit)) * unit}
}

// interval is a half-open range of key numbers.
type interval struct{ from, to int64 }

func (v interval) size() int64 { return v.to - v.from }

func (m model) all() interval { return interval{0, m.keys} }

func (m model) volume(v int64) interval {
	return interval{v * m.keys / volumes, (v + 1) * m.keys / volumes}
}

func (m model) prefix(volume int64) string { return fmt.Sprint(m.set.VolumePrefix, volume, "/") }

// loadPrefix sorts between a volume and the next.
func (m model) loadPrefix(volume int64) string {
	return fmt.Sprint(m.set.VolumePrefix, volume, loadMark)
}

func (m model) appendKey(b []byte, i int64) []byte {
	b = strconv.AppendInt(append(b, m.set.VolumePrefix...), i*volumes/m.keys, 10)
	return m.set.AppendName(append(b, '/'), i)
}

func (m model) key(i int64) string { return string(m.appendKey(nil, i)) }

// bounds returns a key range with the keys of v. The ranges of adjacent intervals cover the whole key space.
func (m model) bounds(v interval) (start, end string) {
	start, end = "\x00", "\x00"
	if v.from > 0 {
		start = m.key(v.from)
	}
	if v.to < m.keys {
		end = m.key(v.to)
	}
	return start, end
}

// within returns the keys of a region. An empty end is no bound.
func (m model) within(start, end []byte) interval {
	search := func(key []byte) int64 {
		return int64(sort.Search(int(m.keys), func(i int) bool { return m.key(int64(i)) >= string(key) }))
	}
	if len(end) == 0 {
		return interval{search(start), m.keys}
	}
	return interval{search(start), search(end)}
}

func (m model) appendOriginal(b []byte, i int64) []byte {
	return m.set.AppendValue(b, i, dataset.Mix(uint64(2*i)))
}

func (m model) appendRewritten(b []byte, i int64) []byte {
	return m.set.AppendValue(b, i, dataset.Mix(uint64(2*i+1)))
}

// backupRevision is the revision of the generated backup.
func (m model) backupRevision() int64 { return m.keys + 1 }

// created is the revision of a key. The keys of a block are written together, like the files of a directory or the
// pods of a deployment, and the blocks in random order.
func (m model) created(i int64) int64 {
	const firstRevision = 2
	turn := int64(dataset.Mix(^uint64(i/blockKeys)) % uint64(m.keys/blockKeys))
	return firstRevision + turn*blockKeys + i%blockKeys
}

// changed returns the key of a block that ageing changes, and whether it deletes it.
func changed(block int64) (i int64, deleted bool) {
	return block*blockKeys + int64(dataset.Mix(uint64(block))%blockKeys), block%deleteEvery == 0
}

func (m model) volumeDeleted(i int64) bool {
	v := i * volumes / m.keys
	return v >= firstDoomed && v < firstDoomed+m.deletedVolumes
}

func (m model) live(i int64) bool {
	aged, deleted := changed(i / blockKeys)
	return !m.volumeDeleted(i) && !(deleted && aged == i)
}

func (m model) rewritten(i int64) bool {
	aged, _ := changed(i / blockKeys)
	return aged == i && m.live(i)
}

// count returns the number of live keys.
func (m model) count(v interval) (n int64) {
	for block := v.from / blockKeys; block*blockKeys < v.to; block++ {
		from, to := max(v.from, block*blockKeys), min(v.to, (block+1)*blockKeys)
		if m.volumeDeleted(from) {
			continue
		}
		n += to - from
		if aged, deleted := changed(block); deleted && aged >= from && aged < to {
			n--
		}
	}
	return n
}

// check compares kvs with the live keys of v, and ignores those of the load. If more is set, kvs may end early.
// It returns the number of the first key that it has not seen.
func (m model) check(v interval, kvs []*mvccpb.KeyValue, more bool) (next int64, err error) {
	next = v.from
	var buf []byte
	for _, kv := range kvs {
		if bytes.Contains(kv.Key, []byte(loadMark)) {
			continue
		}
		for next < v.to && !m.live(next) {
			next++
		}
		if next == v.to {
			return 0, fmt.Errorf("unexpected key %q", kv.Key)
		}
		if buf, err = m.checkKey(buf, next, kv); err != nil {
			return 0, err
		}
		next++
	}
	if more {
		return next, nil
	}
	if missing := m.count(interval{next, v.to}); missing > 0 {
		return 0, fmt.Errorf("%d keys from %q on are missing", missing, m.key(next))
	}
	return next, nil
}

// checkKey returns buf for reuse.
func (m model) checkKey(buf []byte, i int64, kv *mvccpb.KeyValue) ([]byte, error) {
	buf = m.appendKey(buf[:0], i)
	if !bytes.Equal(kv.Key, buf) {
		return nil, fmt.Errorf("got the key %q, want %q", kv.Key, buf)
	}
	ok := kv.CreateRevision == m.created(i) && kv.Lease == 0
	if m.rewritten(i) { // perhaps several times, with the same value
		buf = m.appendRewritten(buf[:0], i)
		ok = ok && kv.Version > 1 && kv.ModRevision > m.backupRevision()
	} else {
		buf = m.appendOriginal(buf[:0], i)
		ok = ok && kv.Version == 1 && kv.ModRevision == m.created(i)
	}
	if !ok {
		return nil, fmt.Errorf("%q has version %d, revisions %d and %d and lease %x; it was created at %d (rewritten: %t)",
			kv.Key, kv.Version, kv.CreateRevision, kv.ModRevision, kv.Lease, m.created(i), m.rewritten(i))
	}
	if !bytes.Equal(kv.Value, buf) {
		return nil, fmt.Errorf("%q has the value %q, want %q", kv.Key, kv.Value, buf)
	}
	return buf, nil
}
