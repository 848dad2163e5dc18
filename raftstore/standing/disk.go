package standing

import "time"

// hungAfter is the wait after which a disk counts as stalled whatever the others do. It is the kernel's default timeout
// for a command to a disk.
const hungAfter = 30 * time.Second

// Disk is what a member knows of its own disk and of the others'.
type Disk struct {
	// Wait is the age of the oldest unfinished write or sync. From StallAfter on, the disk has stalled.
	Wait, StallAfter time.Duration
	// Gone says that the member's files have been deleted.
	Gone bool
	// Voters counts the voting members, and Healthy those that respond and whose disks are not slow. Both are zero
	// until the peers have been asked.
	Voters, Healthy int
}

// Down reports whether the member should stop responding to probes, so that its peers replace its leaders. After a
// stall that helps only if a majority can go on without it. If shared storage slows all members, it would turn slow
// writes into elections that cannot finish.
func (d Disk) Down() bool {
	alone := d.Voters == 0 || isException(d.Voters-d.Healthy, d.Voters)
	return d.Gone || d.Wait >= d.StallAfter && (alone || d.Wait >= hungAfter)
}
