//go:build linux

package failover

import (
	"bytes"
	"os"
	"slices"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// Parts of the Raft library's messages.
const (
	becameLeader     = "became leader at term"
	restoredSnapshot = "] restored snapshot [index"
)

// groupsLogging returns the group of each line of a node's log that contains a text, over all its runs.
func (c *cluster) groupsLogging(n *proc.Node, text string) (groups []uint64) {
	c.T.Helper()
	for line := range bytes.Lines(tc.Value(os.ReadFile(n.LogPath()))(c.T)) {
		if bytes.Contains(line, []byte(text)) && bytes.HasSuffix(line, []byte("\n")) { // the last line may be incomplete
			groups = append(groups, tc.Parse[struct{ Group uint64 }](c.T, string(line)).Group)
		}
	}
	return groups
}

// copies returns a function that counts the regions of which a node has received a copy since this call. PD's group,
// whose copy is small, does not count.
func (c *cluster) copies(n *proc.Node) func() int {
	c.T.Helper()
	regions, earlier := c.Regions(), len(c.groupsLogging(n, restoredSnapshot))
	return func() (count int) {
		c.T.Helper()
		restored := c.groupsLogging(n, restoredSnapshot)[earlier:]
		for _, r := range regions {
			if slices.Contains(restored, r.ID) {
				count++
			}
		}
		return count
	}
}
