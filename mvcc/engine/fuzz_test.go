package engine

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// FuzzSnapshotStream stages three frames with valid checksums, followed by arbitrary bytes. Damage
// must be reported as such, and must not reach the table writer.
func FuzzSnapshotStream(f *testing.F) {
	e := openMem(f, vfs.NewMem())
	defer e.Close()
	var data streamWriter
	data.bytes(appendRecordKey(nil, mvcc.RecordKey{Kind: mvcc.RecordKinds[0], At: []byte{1}, ID: 7}))
	data.bytes([]byte{plain1, 'r'})
	for _, v := range []mvcc.Version{{Mod: 5, Create: 5, Version: 1, Lease: 7, Value: []byte("v")}, {Mod: 4}} {
		data.bytes(appendVersionKey(nil, []byte{1, 0, 'k'}, v.Mod))
		data.bytes(appendValue(nil, &v))
	}
	stage := func(t testing.TB, header, data, end, tail []byte) (complete bool) {
		imp, err := e.NewImport(1, groupSpan(1))
		if err != nil {
			t.Fatal(err)
		}
		defer imp.Close()
		w := &streamWriter{w: imp}
		for _, payload := range [][]byte{header, data, end} {
			w.buf = append(make([]byte, frameHeadLen), payload...)
			_ = w.flush() // the error sticks
		}
		if _, err = imp.Write(tail); err != nil && !errors.Is(err, ErrStream) {
			t.Fatal(err)
		}
		return err == nil && imp.in.done()
	}
	header, body, end := []byte{frameHeader, streamVersion, 1, 1, 1, 2, 1}, append([]byte{frameData}, data.buf...), []byte{frameEnd, 3}
	if !stage(f, header, body, end, nil) {
		f.Fatal("the seed is not a valid stream")
	}
	f.Add(header, body, end, []byte{})
	f.Fuzz(func(t *testing.T, header, data, end, tail []byte) { stage(t, header, data, end, tail) })
}
