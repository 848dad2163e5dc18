package rpcid

// Leases (144 to 146).
const (
	LeaseTimers = 144 // fetch the timers of a region's previous leader
)
