package sim

import (
	"braid/mvcc"
	"braid/router"
	"braid/watchsvc/remote"
)

// Without these, the product would take fallbacks in the simulator that it does not take in a node.
var (
	_ mvcc.HeadReader      = stateEngine{}
	_ mvcc.StoredCounter   = stateEngine{}
	_ mvcc.KeyCounter      = (*countedBatch)(nil)
	_ mvcc.PositionDeleter = (*countedBatch)(nil)
	_ remote.SeekingEngine = watchEnv{}
	_ router.BatchStores   = observedStores{}
	_ router.DirectStores  = observedStores{}
	_ router.LockRenewer   = observedStores{}
)
