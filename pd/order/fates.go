package order

import (
	"encoding/binary"

	"braid/pd/pdpb"
)

// Fates returns what the local replicas know about each entry.
func (c *Client) Fates(entries []pdpb.EntryID) []pdpb.Fate {
	fates := make([]pdpb.Fate, len(entries))
	for i, e := range entries {
		c.mu.RLock()
		source, ok := c.sources[e.Region]
		c.mu.RUnlock()
		if ok {
			fates[i] = source.Fate(e)
		}
	}
	return fates
}

// AppendFatesRequest appends the encoding of a MethodFates request.
func AppendFatesRequest(b []byte, entries []pdpb.EntryID) []byte {
	b = binary.AppendUvarint(append(b, wireVersion), uint64(len(entries)))
	for _, e := range entries {
		b = e.Append(b)
	}
	return b
}

// DecodeFatesRequest decodes a MethodFates request.
func DecodeFatesRequest(b []byte) ([]pdpb.EntryID, error) {
	d := pdpb.NewDec(b)
	d.Version(wireVersion)
	entries := make([]pdpb.EntryID, d.Len(pdpb.EntryIDBytesMin))
	for i := range entries {
		entries[i] = d.EntryID()
	}
	return entries, d.Done()
}

// AppendFates appends the encoding of the response: one fate for each entry of the request.
func AppendFates(b []byte, fates []pdpb.Fate) []byte {
	b = append(b, wireVersion)
	for _, f := range fates {
		b = append(b, byte(f))
	}
	return b
}

// DecodeFates decodes the response to a request for n entries.
func DecodeFates(b []byte, n int) ([]pdpb.Fate, error) {
	d := pdpb.NewDec(b)
	d.Version(wireVersion)
	fates := make([]pdpb.Fate, n)
	for i := range fates {
		if fates[i] = pdpb.Fate(d.Byte()); fates[i] > pdpb.FateLost {
			d.Fail("fate %d", fates[i])
		}
	}
	return fates, d.Done()
}
