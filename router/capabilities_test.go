package router

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ grantsJob = (*txnJob)(nil)
	_ grantsJob = (*revokeJob)(nil)
)
