package remote

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"braid/mvcc"
	"braid/watchsvc"
	"braid/watchsvc/remote/remotepb"
)

// eventsOf returns events of consecutive revisions above one, whose values compress to about a half.
func eventsOf(after mvcc.Revision, count, valueBytes int) []mvcc.Version {
	random := rand.NewChaCha8([32]byte{})
	events := make([]mvcc.Version, count)
	for i := range events {
		value, rev := make([]byte, valueBytes), after+mvcc.Revision(i+1)
		_, _ = random.Read(value[:valueBytes/2]) // never fails
		events[i] = mvcc.Version{Key: fmt.Appendf(nil, "/registry/pods/%08d", i), Value: value, Mod: rev, Create: rev, Version: 1}
	}
	return events
}

// responseOf returns the parts of a response with events of 1 KiB, and a poll that it answers.
func responseOf(events, skipped int, withPrevious bool) (updates []update, previous []*remotepb.Previous, p *poll) {
	u := update{region: 3, after: 5, through: mvcc.Revision(5 + events), events: eventsOf(5, events, 1<<10), skipped: skipped}
	for _, v := range u.events {
		if withPrevious {
			previous = append(previous, &remotepb.Previous{Lookup: &remotepb.Lookup{Key: v.Key, Revision: 1}, Version: &remotepb.Version{Value: v.Value}})
		}
	}
	return []update{u}, previous, &poll{request: pollRequest{regions: cursors}, filters: []*watchsvc.Filter{{}}}
}

// Release 0.9 decodes the envelope as an ordinary message.
func TestEnvelopeIsAsTheLibraryWritesIt(t *testing.T) {
	for _, events := range []int{0, 1, 200} {
		updates, previous, _ := responseOf(events, 2, true)
		got, err := encodeResponse(updates, previous, &pollOptions{unknownFilter: true})
		want, wantErr := proto.Marshal(&remotepb.PollResponse{Updates: appendUpdates(nil, updates), Previous: previous, Skipped: []uint64{2}, UnknownFilter: true})
		if err != nil || wantErr != nil || !bytes.Equal(got, want) {
			t.Errorf("%d events: the envelopes differ (%v, %v)", events, err, wantErr)
		}
	}
}

func TestResponsesOutliveTheBufferOfTheirCompression(t *testing.T) {
	var senders sync.WaitGroup
	for events := range 20 {
		senders.Go(func() {
			updates, previous, p := responseOf(events, events%2, events%3 == 0)
			data, err := encodeResponse(updates, previous, &pollOptions{compress: true})
			if err != nil {
				t.Error(err)
			}
			compress(make([]byte, 64<<10))
			got, err := New(Config{}).decodeResponse(data, p)
			if err != nil || !bytes.Equal(appendUpdates(nil, got.updates), appendUpdates(nil, updates)) || got.updates[0].skipped != events%2 {
				t.Errorf("%d events do not arrive as they were sent: %v", events, err)
			}
		})
	}
	senders.Wait()
}

// allocatedBytes returns the least that one of some calls has allocated. The others may have filled a pool.
func allocatedBytes(call func()) int {
	least := uint64(math.MaxUint64)
	for range 20 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		call()
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	return int(least)
}

func TestEachSideOfAFeedCopiesAValueOnce(t *testing.T) {
	const events = 200
	const most = events << 10 * 4 / 3
	for _, skipped := range []int{0, 1} {
		updates, _, p := responseOf(events, skipped, false)
		subscriber := New(Config{})
		var data []byte
		var encodeErr, decodeErr error
		sent := allocatedBytes(func() { data, encodeErr = encodeResponse(updates, nil, &pollOptions{compress: true}) })
		received := allocatedBytes(func() { _, decodeErr = subscriber.decodeResponse(data, p) })
		if err := errors.Join(encodeErr, decodeErr); err != nil || sent > most || received > most {
			t.Errorf("skipped=%d: %d KiB of values allocate %d and %d bytes, want at most %d: %v", skipped, events, sent, received, most, err)
		}
		t.Log(sent, received)
	}
}

// The window counts events only.
func TestEventsDoNotKeepPreviousValuesAlive(t *testing.T) {
	updates, previous, p := responseOf(10, 0, true)
	data, err := encodeResponse(updates, previous, &pollOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got, err := New(Config{}).decodeResponse(data, p)
	clear(data)
	if err != nil || !bytes.Equal(got.updates[0].events[0].Value, updates[0].events[0].Value) {
		t.Errorf("the events share the response's memory: %v", err)
	}
}

// BenchmarkPublisher measures what an event of 1 KiB costs the one goroutine that serves all polls, for each subscriber.
// Responses that are offloaded are not built. At 100,000 writes a second, a poll finds at least 200 events.
func BenchmarkPublisher(b *testing.B) {
	for _, count := range []int{1, 20, 60, 200, 900} {
		b.Run(fmt.Sprintf("events=%d", count), func(b *testing.B) {
			s := newClusterOf(3, Config{}, watchsvc.Options{}).stores[0].service
			s.Server.offload = func(func()) { s.Server.polls.count.Add(-1) }
			s.Feed(1, eventsOf(1, count, 1<<10), mvcc.Revision(1+count))
			payload, err := s.encodePoll(&poll{request: pollRequest{wait: pollUrgent, regions: []cursor{{region: 1, epoch: 1, after: 1}}}}, 0, 0)
			if err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				s.Server.ServePoll(b.Context(), payload, func(_ []byte, err error) {
					if err != nil {
						b.Fatal(err)
					}
				})
				s.Server.publish(0)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*count), "ns/event")
		})
	}
}
