package restore

import (
	"cmp"
	"fmt"

	"braid/cmd/internal/base/config"
)

// chooseReplicas sets the number of replicas per region. recorded is the source's, or 0 if it has none.
func (res *Result) chooseReplicas(o Options, recorded int) error {
	res.RegionReplicas = cmp.Or(o.Replicas, recorded)
	switch res.RegionReplicas {
	case 0, 3, 5, 7:
		return nil
	}
	return fmt.Errorf("the source records %d replicas per region; pass --region-replicas with 3, 5 or 7", res.RegionReplicas)
}

// shareReplicas returns how many members receive each range of a backup, or 0 for all. Shares fix the number whatever the
// nodes' flag says, so a number that the operator has not chosen divides no cluster that the default would leave whole.
func (res *Result) shareReplicas(o Options) int {
	usual := cmp.Or(o.Replicas, config.Default().RegionReplicas)
	replicas := cmp.Or(res.RegionReplicas, usual)
	if o.Cluster == nil || o.SingleGroup || len(o.Cluster.Founders) <= max(replicas, usual) {
		return 0
	}
	return replicas
}
