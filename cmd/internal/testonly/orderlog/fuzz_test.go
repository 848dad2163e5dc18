package orderlog

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"
)

// FuzzJournal reads one frame with a valid checksum, followed by arbitrary bytes.
func FuzzJournal(f *testing.F) {
	seed := frame{kind: frameRegion, region: 2, cut: 3, requests: []request{
		{kind: 1, rev: 4, lease: -5, changes: []change{{key: []byte("k"), value: []byte("v")}, {delete: true, sub: 1}}},
	}}
	f.Add(seed.append(nil), []byte{9, 0, 0, 0, 1, 2, 3, 4, frameVersion})
	f.Fuzz(func(t *testing.T, payload, tail []byte) {
		header := binary.LittleEndian.AppendUint32(nil, uint32(len(payload)))
		header = binary.LittleEndian.AppendUint32(header, crc32.Checksum(payload, castagnoli))
		file := slices.Concat(header, payload, tail)
		end, err := readJournal(bytes.NewReader(file), func(got *frame) error {
			if again, err := decodeFrame(got.append(nil)); err != nil || !reflect.DeepEqual(again, got) {
				t.Fatalf("%+v became %+v, %v", got, again, err)
			}
			return nil
		})
		if int(end) > len(file) || err == nil && int(end) < len(file)-len(tail) {
			t.Fatalf("the journal of %d bytes ends at %d", len(file), end)
		}
	})
}
