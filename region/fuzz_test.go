package region

import (
	"bytes"
	"testing"

	"braid/mvcc/mvccmem"
)

// FuzzSnapshotHeader checks that a Raft snapshot is accepted or refused alike however it is chunked.
func FuzzSnapshotHeader(f *testing.F) {
	h := newHost(1, testDesc, nil)
	h.cfg.Snapshots = memSnapshots{h, new([]*mvccmem.SpanState)}
	h.start(testDesc.ID)
	src, err := h.r.Snapshot()
	must(err)
	var stream bytes.Buffer
	must(src.WriteTo(f.Context(), &stream))
	must(src.Close())
	f.Add(stream.Bytes())
	f.Add([]byte{snapshotV1, 0, 0, 0, 0, 1}) // an empty position must not hang the receiver
	f.Fuzz(func(t *testing.T, data []byte) {
		whole, chunked := &snapshotSink{r: h.r, meta: src.Meta()}, &snapshotSink{r: h.r, meta: src.Meta()}
		_, errWhole := whole.Write(data)
		_, errChunked := oneByOne{chunked}.Write(data)
		if (errWhole == nil) != (errChunked == nil) || !bytes.Equal(whole.pos.Append(nil), chunked.pos.Append(nil)) {
			t.Fatalf("whole: %+v, %v; chunked: %+v, %v", whole.pos, errWhole, chunked.pos, errChunked)
		}
		if whole.imp != nil && !bytes.Equal(whole.imp.(*memImport).token, data[len(whole.head):]) {
			t.Fatal("the engine did not get the rest of the stream")
		}
	})
}
