package raftstore

import (
	"braid/raftstore/transport"
	"braid/raftstore/wal"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ heartbeatSender = (*transport.Transport)(nil)
	_ pathSource      = (*transport.Transport)(nil)
	_ Standings       = (*transport.Transport)(nil)
	_ liveness        = (*transport.Transport)(nil)
	_ kicker          = (*wal.GroupLog)(nil)
	_ sizedLog        = (*wal.GroupLog)(nil)
	_ kicker          = (*MemLog)(nil)
	_ sizedLog        = (*MemLog)(nil)
)
