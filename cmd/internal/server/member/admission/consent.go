package admission

import (
	"fmt"
	"slices"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
)

// consentFor returns the value of --admit-member that admits the start which follows a run. It names the run's random
// id, so it fits one directory once: left in a unit file, it admits neither a later start nor a copy of the disk.
func consentFor(member raftid.StoreID, run datadir.Run) string {
	return fmt.Sprintf("%s/%016x", member, run.ID)
}

// Consented reports whether the operator has confirmed that the current run is the member, although no other member
// may be able to dial it. values are those of --admit-member.
func Consented(id *datadir.Identity, values []string) bool {
	previous := len(id.Runs) - 2
	return previous >= 0 && slices.Contains(values, consentFor(id.StoreID, id.Runs[previous]))
}
