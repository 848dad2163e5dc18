package node

import (
	"braid/cmd/internal/server/limit"
	"braid/cmd/internal/server/standby"
	"braid/gateway"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/region"
	"braid/router"
	"braid/watchsvc/remote"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ gateway.Disk           = (*clusterView)(nil)
	_ gateway.RegionChecker  = (*clusterView)(nil)
	_ gateway.CatchUpChecker = (*clusterView)(nil)
	_ gateway.LocalReader    = (*clusterView)(nil)
	_ gateway.ServingChecker = (*standby.Service)(nil)
	_ gateway.Rater          = (*limit.Service)(nil)
	_ router.PinningOracle   = watchedOracle{}
	_ remote.SeekingEngine   = (*engine.Engine)(nil)
	_ region.Convertible     = (*pd.Single)(nil)
)
