package regionpb

import (
	"github.com/klauspost/compress/s2"

	"braid/internal/scratch"
)

// The body of an entry is compressed by who proposes it: once, for the logs of all replicas and the way
// there. Of random bytes it takes some 0.15 µs a put of 256 to find out that they do not compress.
const (
	packMin = 512     // bytes; below, headers and sectors outweigh what is saved
	packMax = 8 << 20 // bytes; no more is unpacked: damage could ask for as much, and for its commands
)

// pack returns b with what follows the head compressed, in a scratch buffer, or nil when that saves less than an eighth.
func pack(b []byte, head int) *[]byte {
	body := b[head:]
	if len(body) < packMin || len(body) > packMax {
		return nil
	}
	out := scratch.Get(head + s2.MaxEncodedLen(len(body)))
	//lint:ignore SA1019 S2 is part of the format of log entries.
	packed := s2.Encode((*out)[head:], body)
	if len(packed) > len(body)/8*7 {
		scratch.Put(out)
		return nil
	}
	*out = (*out)[:head+len(packed)]
	copy(*out, b[:head])
	(*out)[1] |= entPacked
	return out
}

// unpack replaces what is left to read by what it was before pack. It is new memory, which keys and values may
// alias for as long as they like.
func (d *decoder) unpack() {
	if d.unpackedLen(); d.Err() != nil {
		return
	}
	body, err := s2.Decode(nil, d.Rest())
	if err != nil {
		d.Fail("compressed body")
		return
	}
	*d = newDecoder(body)
}

// unpackedLen is the length of what unpack makes, without making it.
func (d *decoder) unpackedLen() int {
	n, err := s2.DecodedLen(d.Rest())
	if err != nil || n > packMax {
		d.Fail("compressed length")
		return 0
	}
	return n
}
