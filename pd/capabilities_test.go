package pd

import "braid/raftstore"

// Found by type assertion, which a changed signature would silently turn off.
var _ raftstore.CommitMachine = (*Replica)(nil)
