package membership

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
)

// fill writes size bytes of incompressible values below a prefix.
func (c *cluster) fill(prefix string, size int) {
	c.t.Helper()
	client, value := c.client(c.running()...), make([]byte, 256<<10)
	for i := range size / len(value) {
		rand.Read(value)
		_, err := client.Put(bounded(c.t), fmt.Sprint(prefix, i), string(value))
		must(c.t, err)
	}
}

// tableBytes is the size of a node's storage engine tables.
func tableBytes(n *proc.Node) (size int64, err error) {
	err = filepath.Walk(n.DataDir(), func(path string, info fs.FileInfo, err error) error {
		if ext := filepath.Ext(path); err == nil && (ext == ".sst" || ext == ".blob") {
			size += info.Size()
		}
		return err
	})
	return size, err
}

func (c *cluster) awaitTableBytes(n *proc.Node, least, most int64) {
	c.t.Helper()
	eventually(c.t, "disk space of "+n.Name, func(context.Context) error {
		size, err := tableBytes(n)
		if err == nil && (size < least || size > most) {
			err = fmt.Errorf("%d bytes, want %d to %d", size, least, most)
		}
		return err
	})
}

// holds reports whether a node has a replica of the first region.
func (c *cluster) holds(n *proc.Node) bool {
	id := c.store(n).ID
	return slices.ContainsFunc(c.regions()[0].Peers, func(p peer) bool { return p.Store == id })
}

func TestMoveAndDrain(t *testing.T) {
	t.Parallel()
	const size = 16 << 20
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(5)
	c.braid("scheduler", "pause") // only the test moves replicas
	c.awaitReplicas(3)
	c.fill("a/big/", size)
	region := fmt.Sprint(c.regions()[0].ID)
	var holders []*proc.Node
	var spare *proc.Node
	for _, n := range c.voters {
		if c.holds(n) {
			holders = append(holders, n)
		} else {
			spare = n
		}
	}
	holder := holders[0]
	move := func(from, to *proc.Node) {
		c.braid("region", "move", region, from.Name, to.Name)
		if c.holds(from) || !c.holds(to) {
			t.Fatalf("after the move from %s to %s:\n%s", from.Name, to.Name, c.braid("region", "list"))
		}
	}
	refused(t, "no voting replica")(c.tryBraid("region", "move", region, spare.Name, holder.Name))
	refused(t, "not found")(c.tryBraid("region", "move", "999999", holder.Name, spare.Name))

	// A node without a replica must find the leader although no traffic shows it the way.
	for _, n := range holders {
		_, err := run(t, c.bin, append([]string{"region", "transfer", region, n.Name, "--command-timeout=30s"}, c.flags(spare)...)...)
		must(t, err)
	}

	// While the region has no quorum, its move cannot finish before it is canceled.
	eventually(t, "five voters of the placement group", func(context.Context) error {
		for _, s := range c.stores().Stores {
			if s.PDRole != "voter" && s.PDRole != "leader" {
				return fmt.Errorf("%+v", s)
			}
		}
		return nil
	})
	must(t, holders[1].Term(bounded(t)))
	must(t, holders[2].Term(bounded(t)))
	c.braid("region", "move", region, holder.Name, spare.Name, "--no-wait")
	if list := c.braid("store", "list"); !strings.Contains(list, "moving from "+holder.Name+" to "+spare.Name) {
		t.Errorf("the move is not listed:\n%s", list)
	}
	c.braid("region", "move", region, "--cancel")
	c.start(holders[1:]...)
	// The move's learner may have been proposed. It appears with the quorum, and is then dropped.
	eventually(t, "a write to the region", func(context.Context) error {
		_, err := c.ctlAt(c.voters[0], "put", "a/quorum", "restored")
		return err
	})
	c.awaitReplicas(3)
	if !c.holds(holder) || slices.Contains(c.regions()[0].Peers, peer{c.store(spare).ID, "voter"}) {
		t.Fatal("the canceled move took place")
	}

	l := c.startLoad()
	l.planned("move a replica", func() { move(holder, spare) })
	c.awaitTableBytes(spare, size, 3*size)
	l.planned("move the leader's replica back", func() {
		c.braid("region", "transfer", region, spare.Name)
		move(spare, holder)
	})
	c.awaitTableBytes(spare, 0, size/4)

	l.planned("drain "+holder.Name, func() { c.braid("store", "drain", holder.Name) })
	if s := c.store(holder); s.Replicas != 0 || s.State != "drained" || !s.Alive {
		t.Errorf("after the drain: %+v", s)
	}
	eventually(t, "the leader count, which stores report", func(context.Context) error {
		if s := c.store(holder); s.Leaders != 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	c.awaitReplicas(3)
	c.awaitTableBytes(holder, 0, size/4)
	l.planned("undo the drain and move back", func() {
		c.braid("store", "drain", holder.Name, "--undo")
		move(holders[1], holder)
	})
	l.verify()
	if keys := c.ctl("get", "a/big/", "--prefix", "--keys-only"); len(strings.Fields(keys)) != size/(256<<10) {
		t.Errorf("keys after the moves:\n%s", keys)
	}
}
