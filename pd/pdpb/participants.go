package pdpb

import (
	"bytes"
	"sync/atomic"

	"braid/internal/cursor"
)

const (
	// Shorter lists of participants are as cheap to decode as to share. The upper bound keeps the cache near 10 MB at worst.
	sharedParticipantsMin, sharedParticipantsMax = 16, 4096
	// participantSlots is above the number of wide attempts that a busy store has open. It is prime, because nodes
	// take their attempt ids from aligned blocks.
	participantSlots = 251
)

type participantList struct {
	encoded []byte
	regions []RegionID
}

// recentParticipants caches decoded lists. Every prepare and report of an attempt repeats its list (T2), so decoding
// each would cost the square of its length. A hit compares the bytes, so no result depends on the cache.
var recentParticipants [participantSlots]atomic.Pointer[participantList]

// Participants reads the regions of an attempt. The result may be shared, and must not be changed.
func (d *Dec) Participants(attempt AttemptID) []RegionID {
	input := d.Rest()
	n := d.Len(1)
	if n == 0 {
		return nil
	}
	slot := &recentParticipants[attempt%participantSlots]
	if known := slot.Load(); known != nil && bytes.HasPrefix(input, known.encoded) {
		d.Cursor = cursor.New(input[len(known.encoded):])
		return known.regions
	}
	regions := make([]RegionID, n)
	for i := range regions {
		regions[i] = RegionID(d.Uvarint())
	}
	if !d.Failed() && n >= sharedParticipantsMin && n <= sharedParticipantsMax {
		slot.Store(&participantList{bytes.Clone(input[:len(input)-len(d.Rest())]), regions})
	}
	return regions
}
