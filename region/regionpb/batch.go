package regionpb

import (
	"google.golang.org/protobuf/proto"

	"braid/region/regionpb/batchpb"
)

// BatchBytesMax is the size of the responses at which a batch of reads is cut short.
const BatchBytesMax = 4 << 20

// EncodeBatch joins encoded read requests, or their responses, into one message.
func EncodeBatch(items [][]byte) ([]byte, error) {
	return proto.Marshal(&batchpb.Batch{Items: items})
}

// DecodeBatch reverses EncodeBatch.
func DecodeBatch(data []byte) ([][]byte, error) {
	var b batchpb.Batch
	err := proto.Unmarshal(data, &b)
	return b.Items, err
}
