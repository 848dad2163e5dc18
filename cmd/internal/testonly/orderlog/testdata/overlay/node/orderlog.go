package node

import (
	"go.etcd.io/etcd/server/v3/storage/wal"

	"braid/cmd/internal/testonly/orderlog"
)

// Every node of this build records the committed order.
func init() {
	wal.SegmentSizeBytes = 4 << 20 // each node preallocates two segments
	defaultObserver = func(parts observedParts) (orderObserver, error) {
		return orderlog.Observe(orderlog.Node(parts))
	}
}
