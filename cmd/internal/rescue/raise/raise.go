// Package raise chooses the revision of a cluster that replaces another and may lack its last writes (U2). A client that
// has seen a later revision than the cluster's own would get neither events nor an error from its watches.
package raise

import "braid/mvcc"

// Step is more than a cluster writes without any survivor or copy learning of it.
const Step = 1_000_000_000

// Unseen begins the warning about what no command can know: an earlier replacement was raised too, and left no trace.
const Unseen = "if clients have already used another restore, recovery or promotion of this cluster, they may have seen a higher revision; in that case"

// Above returns where to start, given every revision that the old cluster is known to have reached.
func Above(known ...mvcc.Revision) mvcc.Revision {
	var highest mvcc.Revision
	for _, rev := range known {
		highest = max(highest, rev)
	}
	return highest + Step
}

// Rounded is Above for members that each read a history that still grows. It is rounded up, so that they agree. Its last
// digits come from the state that they restore: a raised revision has no changes to compare (H2), so a reader of one
// restore would otherwise continue with another.
func Rounded(known mvcc.Revision, state int64) mvcc.Revision {
	return (Above(known)/Step+1)*Step + mvcc.Revision(state%(Step/100))
}
