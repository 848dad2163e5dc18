package node

import (
	"errors"
	"testing"
)

// A member that has failed also hands over its leadership and takes its leave.
func TestPeersWarnOfAFatalErrorButNotOfAPlannedStop(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	const planned, warning = "peer has stopped as announced", "peer is down or has restarted"
	for want, unwanted := range map[string]string{planned: warning, warning: planned} {
		c := newCluster(t, 2)
		c.start(c.nodes...)
		witness, leaver := c.nodes[0], c.nodes[1]
		c.eventually("the peers are connected", func() bool {
			_, err := tokenListCall.Call(t.Context(), leaver.n.peers, witness.n.self, tokenRequest{})
			return err == nil && witness.n.net.Alive(leaver.n.self)
		})
		witness.logs.TakeAll()
		if want == warning {
			leaver.n.fail(errors.New("the disk has failed"))
		}
		c.stop(leaver)
		c.eventually(want, func() bool { return witness.countLogs(want) > 0 })
		if witness.countLogs(unwanted) > 0 {
			t.Errorf("the peer has logged %q beside %q", unwanted, want)
		}
	}
}
