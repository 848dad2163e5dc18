package sim

import (
	"braid/router"
	"braid/watchsvc/remote"
)

// Without these, the product would take fallbacks in the simulator that it does not take in a node.
var (
	_ remote.SeekingEngine = watchEnv{}
	_ router.BatchStores   = observedStores{}
	_ router.DirectStores  = observedStores{}
	_ router.LockRenewer   = observedStores{}
)
