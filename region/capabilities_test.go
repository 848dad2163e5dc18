package region

import (
	"braid/pd/order"
	"braid/raftstore"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ markWaiter          = (*order.Client)(nil)
	_ raftstore.StaleSink = (*snapshotSink)(nil)
)
