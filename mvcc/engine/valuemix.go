package engine

import "sync/atomic"

// mixEvidenceBytes is by how much small values must outweigh large ones. It is more than the first moments after
// a start bring. Until then no value is rewritten for its order, which a later LSM compaction can still do. Tests
// lower it.
var mixEvidenceBytes int64 = 1 << 20

// valueMix tracks whether most of the bytes that were put lately are in values that fill a block. Such a value is read
// alone wherever it lies, so rewriting it in key order gains little. It also destroys the order of time, in which
// nearly all values of a blob file become garbage together.
type valueMix struct {
	smallExcess atomic.Int64 // bytes of small values less those of large ones
}

// mixWeight is what a value adds to the excess.
func mixWeight(valueBytes int) int64 {
	if valueBytes >= blockBytes {
		return -int64(valueBytes)
	}
	return int64(valueBytes)
}

func (m *valueMix) add(weight int64) { m.smallExcess.Add(weight) }

// age follows each flush, so that the last few memtables decide.
func (m *valueMix) age() { m.smallExcess.Add(-m.smallExcess.Load() / 4) }

func (m *valueMix) mostlyLarge() bool { return m.smallExcess.Load() < mixEvidenceBytes }
