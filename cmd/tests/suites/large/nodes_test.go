package large

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	replicas, grownNodes = 3, 9
	memoryLimit          = 2 * gib
	// stopTimeout is how long a node may take to exit before it is killed.
	stopTimeout = 30 * time.Second
)

var replicasFlag = fmt.Sprint("--region-replicas=", replicas)

// phase is where a member is in its life.
type phase string

const (
	joining phase = "joining"
	serving phase = "serving"
	lost    phase = "lost"
	leaving phase = "leaving"
	removed phase = "removed"
)

type member struct {
	Name, Client, Peer, InitialCluster string
	// Join is the value of --join, for a member that has no InitialCluster.
	Join string
	// Added is set unless the member is one of the first three, which are never lost or removed.
	Added bool
	Phase phase
}

func (m *member) peerURL() string { return "http://" + m.Peer }

func (s *stage) newMember() *member {
	m := &member{Name: fmt.Sprint("n", len(s.state.Members)+1), Client: tc.FreeAddr(s.t), Peer: tc.FreeAddr(s.t), Phase: joining}
	s.state.Members = append(s.state.Members, m)
	return m
}

func (l *life) membersIn(p phase) []*member {
	return slices.DeleteFunc(slices.Clone(l.state.Members), func(m *member) bool { return m.Phase != p })
}

// node returns a member's process, which need not run.
func (l *life) node(m *member) *proc.Node {
	if n := l.nodes[m]; n != nil {
		return n
	}
	// In its own session, a node does not get the terminal's Ctrl-C, and so cannot seem to have crashed.
	n := proc.New(proc.Config{Name: m.Name, Bin: l.bin, Dir: filepath.Join(l.dir, m.Name), Data: l.dataDir(m), Client: m.Client, Peer: m.Peer,
		InitialCluster: m.InitialCluster, Args: []string{replicasFlag}, Wrap: []string{"setsid"}})
	if m.Join != "" {
		n.Args = append(n.Args, "--join="+m.Join)
	}
	if *regionMiB > 0 {
		n.Args = append(n.Args, fmt.Sprint("--region-split-bytes=", *regionMiB*mib))
	}
	if *repairAfter > 0 {
		n.Args = append(n.Args, fmt.Sprint("--store-repair-after=", *repairAfter))
	}
	if *useCgroup {
		n.Wrap = append(n.Wrap, bounds.MemoryCgroup(l.t, memoryLimit)...)
	} else {
		n.Args = append(n.Args, fmt.Sprint("--memory-budget-bytes=", int64(memoryLimit)))
	}
	l.t.Cleanup(func() { tc.Must(l.t, n.Kill()) })
	l.nodes[m] = n
	return n
}

func (l *life) nodesOf(members []*member) (nodes []*proc.Node) {
	for _, m := range members {
		nodes = append(nodes, l.node(m))
	}
	return nodes
}

// serving returns the nodes of the founders, and those of the added members.
func (l *life) serving() (founders, added []*proc.Node) {
	for _, m := range l.membersIn(serving) {
		if m.Added {
			added = append(added, l.node(m))
		} else {
			founders = append(founders, l.node(m))
		}
	}
	return founders, added
}

func (l *life) founders() []*proc.Node {
	founders, _ := l.serving()
	return founders
}

func (l *life) stopNodes() {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	for _, n := range l.nodes {
		if err := n.Term(ctx); err != nil {
			l.t.Log(err) // it was killed, which loses nothing
		}
	}
}

// start starts nodes together, and returns the time until all are ready.
func (s *stage) start(nodes ...*proc.Node) time.Duration {
	began := time.Now()
	tc.Must(s.t, (&proc.Cluster{Nodes: nodes}).Start(s.ctx))
	took := time.Since(began)
	for _, n := range nodes {
		if !slices.Contains(s.c.Nodes, n) {
			s.c.Nodes = append(s.c.Nodes, n)
		}
		s.c.Client(n).ActiveConnection().ResetConnectBackoff()
	}
	if s.load != nil {
		s.load.client.ActiveConnection().ResetConnectBackoff()
	}
	return took
}

// kill is kill -9.
func (s *stage) kill(nodes ...*proc.Node) {
	s.checkNodes()
	s.c.KillNodes(nodes...)
	s.c.Nodes = slices.DeleteFunc(slices.Clone(s.c.Nodes), func(n *proc.Node) bool { return slices.Contains(nodes, n) })
}

// checkNodes ends the stage if a node has exited, as it does beyond its memory limit. It notes their peak memory.
func (s *stage) checkNodes() {
	for _, n := range s.c.Nodes {
		tc.Must(s.t, n.CheckRunning())
		s.peakMemory = max(s.peakMemory, tc.Value(n.PeakRSS())(s.t))
	}
}

// region is a region with the generated keys that it covers.
type region struct {
	tc.Region
	StartKey, EndKey []byte
	keys             interval
}

func (s *stage) regions() []region {
	regions := tc.Parse[struct{ Regions []region }](s.t, s.c.Admin("region", "list", "-o", "json")).Regions
	for i, r := range regions {
		regions[i].keys = s.within(r.StartKey, r.EndKey)
	}
	return regions
}

// holderOf returns a running node with a replica of key i.
func (s *stage) holderOf(i int64) *proc.Node {
	for _, r := range s.regions() {
		if with, _ := r.holders(s.c.Nodes); r.keys.from <= i && i < r.keys.to && len(with) > 0 {
			return with[0]
		}
	}
	s.t.Fatalf("no running node holds %q", s.key(i))
	return nil
}
