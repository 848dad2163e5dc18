package regionpb

import (
	"encoding/binary"
	"time"
)

// TimedWrite is a byte that may precede a write request. It is no request version. The leader then puts
// its stage times before the response.
const TimedWrite = 0x80

// AppendStageTimes appends the time that a write spent queued, in Raft, in ordering and in apply.
func AppendStageTimes(b []byte, times [4]time.Duration) []byte {
	for _, d := range times {
		b = binary.AppendUvarint(b, uint64(d))
	}
	return b
}

// DecodeStageTimes reads what AppendStageTimes wrote, and returns the bytes after it.
func DecodeStageTimes(data []byte) (times [4]time.Duration, rest []byte, err error) {
	d := newDecoder(data)
	for i := range times {
		times[i] = time.Duration(d.Uvarint())
	}
	return times, d.Rest(), d.Err()
}
