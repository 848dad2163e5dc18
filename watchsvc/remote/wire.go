package remote

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// wireVersion begins each message in this file. Numbers are varints and byte strings have a length
// prefix. The encodings are released and must not change.
const wireVersion = 2

// status is a store's verdict on one region of a request.
type status byte

const (
	statusOK        status = iota
	statusGap              // the events have left the window and must be read from history
	statusAbsent           // the store has no replica with state
	statusCompacted        // the history is below the compaction revision
	statusStale            // the sender's directory is out of date: the region may have split
)

// pollRequest asks for the events of some regions, each after its own cursor.
type pollRequest struct {
	wait    time.Duration
	want    mvcc.Revision // the newest that the sender knows
	regions []cursor
}

type cursor struct {
	region pdpb.RegionID
	epoch  uint64
	after  mvcc.Revision
}

// update is the response for one cursor.
type update struct {
	region                pdpb.RegionID
	status                status
	hasLeader             bool
	after, floor, through mvcc.Revision
	events                []mvcc.Version // with statusOK, those in (after, through]
	skipped               int            // events that a filter left out; sent in the envelope
}

// pageRequest asks for the events of span in [from, to].
type pageRequest struct {
	region   pdpb.RegionID
	from, to mvcc.Revision
	bytesMax int
	span     mvcc.Span
	fromSub  int64 // the first event of from that is wanted
}

// start returns the first position that is wanted.
func (q *pageRequest) start() mvcc.EventID { return mvcc.EventID{Rev: q.from, Sub: q.fromSub} }

// batchRequest asks for one page of several regions, which take the place of the request's own region and span.
type batchRequest struct {
	pageRequest
	parts []regionSpan // ascending and disjoint
}

type regionSpan struct {
	region pdpb.RegionID
	span   mvcc.Span
}

// verdict is the response for one part of a batch. The page has its events if the status is statusOK.
type verdict struct {
	status status
	floor  mvcc.Revision
}

// page holds all requested events through end.
type page struct {
	status     status
	floor, end mvcc.Revision
	// endSub, if not 0, says that the events of end from that position on are missing.
	endSub int64
	events []mvcc.Version
}

// next returns the position after the page.
func (p *page) next() mvcc.EventID {
	if p.endSub > 0 {
		return mvcc.EventID{Rev: p.end, Sub: p.endSub}
	}
	return startOf(p.end + 1)
}

func (q *pollRequest) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, wireVersion), uint64(q.wait.Milliseconds()))
	b = appendRevisions(b, q.want)
	for _, c := range q.regions {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.region)), c.epoch)
		b = appendRevisions(b, c.after)
	}
	return b
}

func decodePollRequest(b []byte) (*pollRequest, error) {
	d := newDecoder(b)
	waitMs := min(d.Uvarint(), uint64(pollIdle.Milliseconds()))
	q := &pollRequest{wait: time.Duration(waitMs) * time.Millisecond, want: d.revision()}
	for len(d.Rest()) > 0 {
		q.regions = append(q.regions, cursor{region: d.region(), epoch: d.Uvarint(), after: d.revision()})
	}
	return q, d.Done()
}

func appendUpdates(b []byte, updates []update) []byte {
	b = append(b, wireVersion)
	for i := range updates {
		u := &updates[i]
		b = append(binary.AppendUvarint(b, uint64(u.region)), byte(u.status))
		b = pdpb.AppendBool(b, u.hasLeader)
		b = appendEvents(appendRevisions(b, u.after, u.floor, u.through), u.events)
	}
	return b
}

// decodeUpdates decodes the response to a poll and checks that it matches the cursors.
func decodeUpdates(b []byte, cursors []cursor) ([]update, error) {
	d := newDecoder(b)
	updates := make([]update, len(cursors))
	for i, c := range cursors {
		u := update{region: d.region(), status: d.status(), hasLeader: d.Bool(), after: d.revision(), floor: d.revision(), through: d.revision()}
		if u.region != c.region || u.after != c.after || u.status == statusCompacted {
			d.Fail("update does not match the poll of region %d after revision %d", c.region, c.after)
		}
		u.events = d.events(u.after, u.through)
		updates[i] = u
	}
	return updates, d.Done()
}

func (q *pageRequest) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, wireVersion), uint64(q.region))
	b = binary.AppendUvarint(appendRevisions(b, q.from, q.to), uint64(q.bytesMax))
	b = pdpb.AppendBytes(pdpb.AppendBytes(b, q.span.Start), q.span.End)
	return appendSub(b, q.fromSub)
}

func decodePageRequest(b []byte) (*pageRequest, error) {
	d := newDecoder(b)
	q := &pageRequest{region: d.region(), from: d.revision(), to: d.revision(), bytesMax: int(min(d.Uvarint(), math.MaxInt32))}
	q.span = mvcc.Span{Start: d.Bytes(), End: d.Bytes()}
	q.fromSub = d.sub()
	return q, d.Done()
}

func (p *page) append(b []byte) []byte {
	b = appendEvents(appendRevisions(append(b, wireVersion, byte(p.status)), p.floor, p.end), p.events)
	if p.endSub > 0 {
		b = appendSub(b, p.endSub)
	}
	return b
}

// decodePage decodes a page whose events must lie above a revision.
func decodePage(b []byte, after mvcc.Revision) (*page, error) {
	d := newDecoder(b)
	p := &page{status: d.status(), floor: d.revision(), end: d.revision()}
	p.events = d.events(after, p.end)
	if len(d.Rest()) > 0 {
		p.endSub = d.sub()
	}
	return p, d.Done()
}

func (q *batchRequest) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, wireVersion), uint64(len(q.parts)))
	for _, p := range q.parts {
		b = pdpb.AppendBytes(pdpb.AppendBytes(binary.AppendUvarint(b, uint64(p.region)), p.span.Start), p.span.End)
	}
	return q.pageRequest.append(b)
}

func decodeBatchRequest(b []byte) (*batchRequest, error) {
	const partBytesMin = 3
	d := newDecoder(b)
	parts := make([]regionSpan, d.Len(partBytesMin))
	for i := range parts {
		p := regionSpan{region: d.region(), span: mvcc.Span{Start: d.Bytes(), End: d.Bytes()}}
		if p.span.Empty() || i > 0 && (parts[i-1].span.End == nil || bytes.Compare(p.span.Start, parts[i-1].span.End) < 0) {
			d.Fail("the spans of a batch do not ascend")
		}
		parts[i] = p
	}
	if err := d.Err(); err != nil {
		return nil, err
	}
	q, err := decodePageRequest(d.Rest())
	return &batchRequest{*q, parts}, err
}

func appendBatchPage(b []byte, verdicts []verdict, p *page) []byte {
	b = append(b, wireVersion)
	for _, v := range verdicts {
		b = appendRevisions(append(b, byte(v.status)), v.floor)
	}
	return p.append(b)
}

func decodeBatchPage(b []byte, q *batchRequest) ([]verdict, *page, error) {
	d := newDecoder(b)
	verdicts := make([]verdict, len(q.parts))
	for i := range verdicts {
		verdicts[i] = verdict{status: d.status(), floor: d.revision()}
		if s := verdicts[i].status; s != statusOK && s != statusAbsent && s != statusCompacted {
			d.Fail("status %d in a batch", s)
		}
	}
	if err := d.Err(); err != nil {
		return nil, nil, err
	}
	p, err := decodePage(d.Rest(), q.from-1)
	if err != nil {
		return nil, nil, err
	}
	return verdicts, p, nil
}

// subTag precedes the position within a revision that ends a page request, and may end a page.
const subTag = 1

func appendSub(b []byte, sub int64) []byte { return binary.AppendVarint(append(b, subTag), sub) }

func (d decoder) sub() (sub int64) {
	tag := d.Byte()
	if sub = d.Varint(); tag != subTag || sub < 0 {
		d.Fail("invalid position within a revision")
	}
	return sub
}

func appendRevisions(b []byte, revs ...mvcc.Revision) []byte {
	for _, rev := range revs {
		b = binary.AppendVarint(b, int64(rev))
	}
	return b
}

func appendEvents(b []byte, events []mvcc.Version) []byte {
	b = binary.AppendUvarint(b, uint64(len(events)))
	for i := range events {
		v := &events[i]
		for _, n := range [...]int64{int64(v.Mod), v.Sub, int64(v.Create), v.Version, v.Lease} {
			b = binary.AppendVarint(b, n)
		}
		b = pdpb.AppendBytes(pdpb.AppendBytes(b, v.Key), v.Value)
	}
	return b
}

type decoder struct{ *pdpb.Dec }

func newDecoder(b []byte) decoder {
	d := decoder{pdpb.NewDec(b)}
	d.Version(wireVersion)
	return d
}

func (d decoder) region() pdpb.RegionID   { return pdpb.RegionID(d.Uvarint()) }
func (d decoder) revision() mvcc.Revision { return mvcc.Revision(d.Varint()) }

func (d decoder) status() status {
	s := status(d.Byte())
	if s > statusStale {
		d.Fail("unknown status %d", s)
	}
	return s
}

// events decodes a list whose revisions must ascend within (after, through]. The hub relies on it.
func (d decoder) events(after, through mvcc.Revision) (events []mvcc.Version) {
	const eventBytesMin = 7
	last := after + 1
	n := d.Len(eventBytesMin)
	events = slices.Grow(events, n)
	for ; n > 0 && d.Err() == nil; n-- {
		v := mvcc.Version{Mod: d.revision(), Sub: d.Varint(), Create: d.revision(), Version: d.Varint(), Lease: d.Varint(), Key: d.Bytes(), Value: d.Bytes()}
		if v.Mod < last || v.Mod > through {
			d.Fail("event at revision %d is outside [%d, %d]", v.Mod, last, through)
		}
		last = v.Mod
		events = append(events, v)
	}
	return events
}
