package wal

import "bytes"

// A batch is padded to the end of its physical sector, so that the next write cannot damage it.
// Readers of format 1 expect the next batch at the next multiple of alignBytes after the payload,
// so the padding is part of the payload: records that name group 0 and have no parts.
const paddingRecord = "\x02\x00\x00\x00\x01\x00"

var padding = bytes.Repeat([]byte(paddingRecord), blockBytes/len(paddingRecord))

// pad extends an encoded batch into the last alignBytes of a unit, which is at most blockBytes.
// It returns the number of records added.
func pad(batch []byte, unit int64) ([]byte, int) {
	missing := int(alignUp(int64(len(batch)), unit)) - alignBytes + 1 - len(batch)
	if missing <= 0 {
		return batch, 0
	}
	records := (missing + len(paddingRecord) - 1) / len(paddingRecord)
	return append(batch, padding[:records*len(paddingRecord)]...), records
}

// isPadding reports whether the rest of a payload is exactly that many padding records.
func isPadding(rest []byte, records uint32) bool {
	return len(rest) == int(records)*len(paddingRecord) && bytes.HasPrefix(padding, rest)
}
