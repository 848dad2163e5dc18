package regionpb

import (
	"bytes"
	"reflect"
	"testing"

	"braid/mvcc"
)

func TestImportEncoding(t *testing.T) {
	for _, size := range []int{1, 4 << 10} { // the larger one is compressed
		m := &Import{Base: 9, Count: 1 << 40, Sparse: true, Records: []RecordEffect{{Key: LeaseKey(-5), Value: []byte{1}}}, Versions: []ImportedVersion{
			{Version: mvcc.Version{Key: []byte("a"), Mod: 10, Sub: 2, Create: 3, Version: 4, Lease: -5, Value: bytes.Repeat([]byte("v"), size)}, Detach: 6},
			{Version: mvcc.Version{Key: []byte("b"), Mod: 1 << 30, Sub: 1 << 31, Value: []byte{}}, WasLive: true},
		}}
		e := Entry{Term: 2, Index: 3, Fence: 4, Import: m}
		if plain := e.Append(nil); len(plain) != e.Size() {
			t.Errorf("size %d, encoded %d", e.Size(), len(plain))
		}
		data := e.Encode()
		if s, err := Peek(data); err != nil || s.Silent() || s.Count != m.Count {
			t.Fatalf("%+v, %v", s, err)
		}
		var got Entry
		if err := DecodeEntry(data, &got); err != nil {
			t.Fatal(err)
		}
		got.Import.Versions[1].Value = []byte{}
		if !reflect.DeepEqual(got.Import, m) {
			t.Errorf("decoded %+v", got.Import)
		}
		for n := 1; n < len(data); n++ {
			if DecodeEntry(data[:n], &got) == nil {
				t.Fatalf("decoded %d of %d bytes", n, len(data))
			}
		}
		if m.Versions[1].Mod = 9; DecodeEntry(e.Encode(), &got) == nil {
			t.Error("decoded a version at the base revision")
		}
	}
}
