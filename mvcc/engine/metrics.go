package engine

import "github.com/cockroachdb/pebble/v2"

// LogicalBytes is the sum of mvcc.Version.LogicalSize over all versions: what users see as the
// size of the database. It does not depend on when Pebble compacts, shrinks with GC, and is as
// exact after a crash as the versions themselves.
func (e *Engine) LogicalBytes() int64 { return e.logical.Load() }

// LiveKeys is the number of keys that exist now.
func (e *Engine) LiveKeys() int64 { return e.live.Load() }

// count changes the totals in memory by what has just become visible.
func (e *Engine) count(t totals) {
	e.logical.Add(t.bytes)
	e.live.Add(t.keys)
	if t.bytes < 0 {
		e.Reclaimer.removed.Add(-t.bytes)
	}
}

// DiskBytes is the size of Pebble's files.
func (e *Engine) DiskBytes() int64 { return diskBytes(e.db.Metrics()) }

// diskBytes is m.DiskSpaceUsage, but for the files of values: Pebble sums up those that were made since it was
// opened, less what has gone.
func diskBytes(m *pebble.Metrics) int64 {
	b := &m.BlobFiles
	return int64(m.DiskSpaceUsage() - b.Local.LiveSize - b.Local.ObsoleteSize - b.Local.ZombieSize + b.LiveSize + b.ObsoleteSize + b.ZombieSize)
}

// Metrics is the engine's state in numbers.
type Metrics struct {
	LogicalBytes   int64
	LiveKeys       int64
	DiskBytes      int64
	MemTableBytes  int64
	L0Sublevels    int64
	ReadAmp        int64
	CacheBytes     int64
	Flushes        int64
	FlushedBytes   int64
	Compactions    int64
	CompactedBytes int64
	WriteStalls    int64
	Stalled        bool
	WastedSteps    int64 // of reads, over deleted and overwritten records
	Iterators      int64 // that reads have opened
}

// Metrics reads the numbers; it costs some ten microseconds.
func (e *Engine) Metrics() Metrics {
	m := e.db.Metrics()
	out := Metrics{
		CompactedBytes: e.rewritten.Load(),
		LogicalBytes:   e.LogicalBytes(),
		LiveKeys:       e.LiveKeys(),
		DiskBytes:      diskBytes(m),
		MemTableBytes:  int64(m.MemTable.Size),
		L0Sublevels:    int64(m.Levels[0].Sublevels),
		ReadAmp:        int64(m.ReadAmp()),
		CacheBytes:     m.BlockCache.Size,
		Flushes:        m.Flush.Count,
		Compactions:    m.Compact.Count,
		WriteStalls:    e.pressure.total.Load() + e.pressure.depths.Load(),
		Stalled:        e.Stalled(),
		WastedSteps:    e.waste.steps.Load(),
		Iterators:      e.iterators.Load(),
	}
	for i := range m.Levels {
		l := &m.Levels[i]
		out.FlushedBytes += int64(l.TableBytesFlushed + l.BlobBytesFlushed)
		// Pebble counts the values of a flush as merged too.
		out.CompactedBytes += int64(l.TableBytesCompacted + l.BlobBytesCompacted - l.BlobBytesFlushed)
	}
	return out
}
