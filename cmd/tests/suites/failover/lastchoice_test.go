//go:build linux

package failover

import (
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// An operator keeps n3 from leading, in etcd's way or in Braid's.
func TestLastChoiceLeadsOnlyIfNobodyElseCan(t *testing.T) {
	t.Parallel()
	for name, flag := range map[string]string{"long election timeout": "--election-timeout=10000", "declared": "--last-choice"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Among equal members, the first turn differs from group to group, so n3 would have it in some.
			c := newCluster(t, 6)
			c.n3.Args = append(c.n3.Args, flag)
			c.start()
			won := len(c.groupsLogging(c.n3, becameLeader))

			// Each is killed only once, because repeated crashes would make it a last choice too.
			for _, pair := range [][2]*proc.Node{{c.n2, c.n1}, {c.n1, c.n2}} {
				leader, successor := pair[0], pair[1]
				c.moveLeaders(leader)
				// The successor must have the whole log, or n3 may be the only one that can win.
				tc.Must(t, proc.Wait(t.Context(), noticeTime))
				c.KillNodes(leader)
				c.awaitWrites(successor)
				c.restart(leader)
			}
			if groups := c.groupsLogging(c.n3, becameLeader)[won:]; len(groups) > 0 {
				t.Errorf("in two failovers, n3 became the leader of the groups %v", groups)
			}

			c.moveLeaders(c.n1)
			c.StopNodes(c.n2)
			c.awaitWrites(c.n1)
			c.replaceLeader(c.n2)
			c.awaitWrites(c.n3) // only n3 has the whole log
		})
	}
}
