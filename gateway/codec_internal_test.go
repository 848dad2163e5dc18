package gateway

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestUnsentResponsesHoldLittleMoreThanTheirSize(t *testing.T) {
	for size := 100; size < 2*smallMessageBytes; size += 97 {
		sent := &mvccpb.KeyValue{Value: bytes.Repeat([]byte{byte(size)}, size)}
		buffers, err := marshalPooled(sent)
		if err != nil {
			t.Fatal(err)
		}
		data := buffers[0].ReadOnlyData()
		if 2*cap(data) > 3*len(data) {
			t.Errorf("a response of %d bytes holds %d", len(data), cap(data))
		}
		var received mvccpb.KeyValue
		if err := proto.Unmarshal(data, &received); err != nil || !proto.Equal(sent, &received) {
			t.Fatalf("a value of %d bytes changed: %v", size, err)
		}
		buffers.Free()
	}
}
