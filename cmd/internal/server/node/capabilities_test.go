package node

import (
	"braid/pd"
	"braid/region"
)

// Found by type assertion, which a changed signature would silently turn off.
var (
	_ region.Convertible = (*pd.Single)(nil)
)
