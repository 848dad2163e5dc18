package remote

import (
	"reflect"
	"testing"
	"time"

	"braid/mvcc"
	"braid/watchsvc"
)

// The released encodings of the messages in TestWireFormat.
const (
	eventsBytes      = "\x01\x0c\x02\x04\x06\x12\x01k\x01v"
	pollBytes        = "\x02\xac\x02\x0e\x03\x02\x0a"
	updatesBytes     = "\x02\x03\x00\x01\x0a\x01\x12" + eventsBytes
	pageRequestBytes = "\x02\x07\x06\x12\x63\x01a\x00\x01\x08"
	pageBytes        = "\x02\x00\x04\x12" + eventsBytes
	batchBytes       = "\x02\x02\x07\x01a\x01b\x08\x01c\x00" + pageRequestBytes
)

var cursors = []cursor{{region: 3, epoch: 2, after: 5}}

func checkWire[T any](t *testing.T, value T, got []byte, want string, decode func([]byte) (T, error)) {
	t.Helper()
	if string(got) != want {
		t.Errorf("%T encodes as %q, want %q", value, got, want)
	}
	if decoded, err := decode([]byte(want)); err != nil || !reflect.DeepEqual(decoded, value) {
		t.Errorf("decoded %v, %v, want %v", decoded, err, value)
	}
	for _, bad := range []string{"", want[:len(want)-1], want + "\x00", "\x03" + want[1:]} {
		if _, err := decode([]byte(bad)); err == nil {
			t.Errorf("%q was accepted as %T", bad, value)
		}
	}
}

func TestWireFormat(t *testing.T) {
	events := []mvcc.Version{{Key: []byte("k"), Value: []byte("v"), Mod: 6, Sub: 1, Create: 2, Version: 3, Lease: 9}}
	poll := &pollRequest{wait: 300 * time.Millisecond, want: 7, regions: cursors}
	checkWire(t, poll, poll.append(nil), pollBytes, decodePollRequest)
	updates := []update{{region: 3, hasLeader: true, after: 5, floor: -1, through: 9, events: events}}
	checkWire(t, updates, appendUpdates(nil, updates), updatesBytes, func(b []byte) ([]update, error) { return decodeUpdates(b, cursors) })
	req := &pageRequest{region: 7, from: 3, fromSub: 4, to: 9, bytesMax: 99, span: mvcc.Span{Start: []byte("a")}}
	checkWire(t, req, req.append(nil), pageRequestBytes, decodePageRequest)
	p := &page{floor: 2, end: 9, events: events}
	checkWire(t, p, p.append(nil), pageBytes, func(b []byte) (*page, error) { return decodePage(b, 5) })
	batch := &batchRequest{*req, []regionSpan{{7, mvcc.Span{Start: []byte("a"), End: []byte("b")}}, {8, mvcc.Span{Start: []byte("c")}}}}
	checkWire(t, batch, batch.append(nil), batchBytes, decodeBatchRequest)
	batch.parts[0].span.End = []byte("d")
	if _, err := decodeBatchRequest(batch.append(nil)); err == nil {
		t.Error("a batch with overlapping spans was accepted")
	}

	if _, err := decodePage([]byte(pageBytes), 6); err == nil {
		t.Error("an event below the requested range was accepted")
	}
	if _, err := decodeUpdates([]byte(updatesBytes), []cursor{{region: 3, after: 4}}); err == nil {
		t.Error("an update for another cursor was accepted")
	}
	updates[0].through = 5
	if _, err := decodeUpdates(appendUpdates(nil, updates), cursors); err == nil {
		t.Error("an event above the resolved revision was accepted")
	}
}

func FuzzWire(f *testing.F) {
	for _, seed := range []string{pollBytes, updatesBytes, pageRequestBytes, pageBytes, batchBytes} {
		f.Add([]byte(seed))
	}
	f.Add(append([]byte{optionsTag, 0x0a, byte(len(pollBytes))}, pollBytes...))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _, _ = decodePoll(b, &filterCache{})
		_, _ = New(Config{}).decodeResponse(b, &poll{request: pollRequest{regions: cursors}, filters: make([]*watchsvc.Filter, len(cursors))})
		roundTrip(t, b, decodePollRequest, (*pollRequest).append)
		_, _, _ = decodeBatchPage(b, &batchRequest{parts: make([]regionSpan, 2)})
		roundTrip(t, b, decodeBatchRequest, (*batchRequest).append)
		roundTrip(t, b, decodePageRequest, (*pageRequest).append)
		roundTrip(t, b, func(b []byte) (*page, error) { return decodePage(b, 5) }, (*page).append)
		roundTrip(t, b, func(b []byte) ([]update, error) { return decodeUpdates(b, cursors) },
			func(u []update, b []byte) []byte { return appendUpdates(b, u) })
	})
}

func roundTrip[T any](t *testing.T, b []byte, decode func([]byte) (T, error), encode func(T, []byte) []byte) {
	if v, err := decode(b); err == nil {
		if again, err := decode(encode(v, nil)); err != nil || !reflect.DeepEqual(again, v) {
			t.Fatalf("%v became %v, %v", v, again, err)
		}
	}
}
