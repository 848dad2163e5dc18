package raftstore

import (
	"fmt"
	"testing"
	"testing/cryptotest"

	"github.com/cockroachdb/datadriven"
	"go.etcd.io/raft/v3"
)

// A slow disk delays one candidate's refusal by exactly the other's head start, so fixed turns split every vote.
func TestRepeatedSplitVotesEnd(t *testing.T) {
	const syncTicks = 2
	for seed := range uint64(20) {
		cryptotest.SetGlobalRandom(t, seed)
		e := &env{t: t, nodes: make(map[uint64]*envNode), cut: make(map[uint64]bool)}
		run := func(lines ...string) {
			for _, line := range lines {
				cmd, args, err := datadriven.ParseLine(line)
				if err != nil {
					t.Fatal(err)
				}
				e.run(&datadriven.TestData{Cmd: cmd, CmdArgs: args})
			}
		}
		for id := 1; id <= 3; id++ {
			run(fmt.Sprintf("new %d voters=(1,2,3) applied=5 term=10", id))
		}
		run("campaign 1", "settle", "crash 1", "down 3 store=1", "tick 3 n=2", "down 2 store=1")
		fast, slow := e.nodes[2], e.nodes[3]
		for ticks, waited := 0, 0; fast.g.state != raft.StateLeader && slow.g.state != raft.StateLeader; ticks++ {
			if ticks == 20*fast.g.cfg.ElectionTicks {
				t.Fatalf("seed %d: no leader after %d ticks, in term %d", seed, ticks, fast.g.term)
			}
			if waited == syncTicks {
				run("flush 3")
				waited = 0
			}
			for len(e.net) > 0 || fast.disk.Pending() > 0 {
				run("deliver", "flush 2")
			}
			if slow.disk.Pending() > 0 {
				waited++
			}
			run("tick 2", "tick 3")
		}
		// The turns collide until they stop restarting, and the random timeout may split a vote too.
		if terms := fast.g.term - 11; terms < 5 || terms > 8 {
			t.Errorf("seed %d: the election took %d terms, want 5 to 8", seed, terms)
		}
	}
}
