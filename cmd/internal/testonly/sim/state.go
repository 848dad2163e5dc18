package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/region"
)

// stateEngine implements host.Engine. A snapshot carries only a handle to state in World.exports.
type stateEngine struct {
	*mvccmem.Store
	counts *storedCounts
	s      *store
}

func (e stateEngine) NewBatch() mvcc.Batch {
	return &countedBatch{Batch: e.Store.NewBatch(), counts: e.counts}
}

func (e stateEngine) StoredCount(span mvcc.Span, rev mvcc.Revision) (mvcc.KeyCount, []byte, bool) {
	return e.counts.StoredCount(span, rev)
}

func (e stateEngine) Position(group uint64) ([]byte, bool, error) {
	pos, ok := e.Store.Position(group)
	return pos, ok, nil
}

func (e stateEngine) Positions() (map[uint64][]byte, error) { return e.Store.Positions(), nil }

func (e stateEngine) Flush() error {
	e.Store.Flush()
	return nil
}

func (e stateEngine) GCRanges(ctx context.Context, ranges []mvcc.GCRange, pace func() error) (mvcc.GCStats, error) {
	st, err := e.Store.GCRanges(ctx, ranges, pace)
	e.s.w.stats.GCs++
	e.s.w.stats.Removed += int(st.Removed)
	e.s.w.event("s%d collects %v: %d", e.s.i, ranges, st.Removed)
	return st, err
}

func (e stateEngine) Drop(span mvcc.Span, groups ...uint64) (bool, error) {
	e.s.w.event("s%d drops %v", e.s.i, span)
	e.s.w.check.dropping(e.s, span, groups)
	return e.counts.drop(span, groups...)
}

// Scan lets the host remove replicas between a reader's ownership check and its scan (X4).
func (e stateEngine) Scan(span mvcc.Span, at mvcc.Revision, o mvcc.ScanOptions, fn func(*mvcc.Version) bool) error {
	if s := e.s; s.reading {
		s.reading = false
		s.stepHost(true)
		s.disk.Flush(-1)
		s.stepHost(true)
	}
	return e.Store.Scan(span, at, o, fn)
}

func (e stateEngine) Pin() (region.PinnedState, error) {
	data, _ := e.ExportSpan(0, mvcc.Span{})
	return pinned{e.s.w, data, e.Store.Positions()}, nil
}

type pinned struct {
	w         *World
	data      *mvccmem.SpanState
	positions map[uint64][]byte
}

func (p pinned) Position(group uint64) ([]byte, bool, error) {
	pos, ok := p.positions[group]
	return pos, ok, nil
}

func (p pinned) Export(_ context.Context, span mvcc.Span, w io.Writer) error {
	p.w.exports = append(p.w.exports, p.data.Within(span))
	_, err := w.Write(binary.BigEndian.AppendUint64(nil, uint64(len(p.w.exports)-1)))
	return err
}

func (p pinned) Close() error { return nil }

func (e stateEngine) Import(group uint64, _ mvcc.Span) (region.StateImport, error) {
	return &importer{s: e.s, group: group}, nil
}

type importer struct {
	s     *store
	group uint64
	buf   []byte
}

func (i *importer) Write(p []byte) (int, error) {
	i.buf = append(i.buf, p...)
	return len(p), nil
}

func (i *importer) Install(position []byte) error {
	if len(i.buf) != 8 {
		return fmt.Errorf("sim: snapshot of %d bytes", len(i.buf))
	}
	data := i.s.w.exports[binary.BigEndian.Uint64(i.buf)]
	if i.s.w.mut.noIndex {
		data = data.WithoutIndex()
	}
	return i.s.counts.replace(data, func() error { return i.install(data, position) })
}

func (i *importer) install(data *mvccmem.SpanState, position []byte) error {
	if i.s.w.mut.ingestNoFlush {
		kind := mvccmem.ImportAhead
		if i.s.w.rng.IntN(2) == 0 {
			kind = mvccmem.ImportVolatile
		}
		return i.s.engine.ImportSpan(i.group, data, position, kind)
	}
	return i.s.engine.InstallSpan(i.group, data, position)
}

func (i *importer) Close() error { return nil }
