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
	tc "braid/cmd/tests/testcluster"
)

// fill writes size bytes of incompressible values below a prefix.
func (c *cluster) fill(prefix string, size int) {
	c.T.Helper()
	client, value := c.Dial(c.Running()...), make([]byte, 256<<10)
	for i := range size / len(value) {
		rand.Read(value)
		_, err := client.Put(bounds.Context(c.T), fmt.Sprint(prefix, i), string(value))
		tc.Must(c.T, err)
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
	c.T.Helper()
	bounds.Eventually(c.T, "disk space of "+n.Name, func(context.Context) error {
		size, err := tableBytes(n)
		if err == nil && (size < least || size > most) {
			err = fmt.Errorf("%d bytes, want %d to %d", size, least, most)
		}
		return err
	})
}

func TestMoveAndDrain(t *testing.T) {
	t.Parallel()
	const size = 16 << 20
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(5)
	c.Admin("scheduler", "pause") // only the test moves replicas
	c.awaitReplicas(3)
	c.fill("a/big/", size)
	region := fmt.Sprint(c.Regions()[0].ID)
	holds := func(n *proc.Node) bool { return c.Regions()[0].Has(n.Name) }
	var holders []*proc.Node
	var spare *proc.Node
	for _, n := range c.Nodes {
		if holds(n) {
			holders = append(holders, n)
		} else {
			spare = n
		}
	}
	holder := holders[0]
	move := func(from, to *proc.Node) {
		c.Admin("region", "move", region, from.Name, to.Name)
		if holds(from) || !holds(to) {
			t.Fatalf("after the move from %s to %s:\n%s", from.Name, to.Name, c.Admin("region", "list"))
		}
	}
	refused(t, "no voting replica")(c.Braid("region", "move", region, spare.Name, holder.Name).Result())
	refused(t, "not found")(c.Braid("region", "move", "999999", holder.Name, spare.Name).Result())

	// A node without a replica must find the leader although no traffic shows it the way.
	for _, n := range holders {
		c.Admin("region", "transfer", region, n.Name, "--endpoints="+spare.ClientURL())
	}

	// While the region has no quorum, its move cannot finish before it is canceled.
	bounds.Eventually(t, "five voters of the placement group", func(context.Context) error {
		for _, s := range c.Stores().Stores {
			if s.PDRole != "voter" && s.PDRole != "leader" {
				return fmt.Errorf("%+v", s)
			}
		}
		return nil
	})
	c.StopNodes(holders[1], holders[2])
	c.Admin("region", "move", region, holder.Name, spare.Name, "--no-wait")
	if list := c.Admin("store", "list"); !strings.Contains(list, "moving from "+holder.Name+" to "+spare.Name) {
		t.Errorf("the move is not listed:\n%s", list)
	}
	c.Admin("region", "move", region, "--cancel")
	c.start(holders[1:]...)
	// The move's learner may have been proposed. It appears with the quorum, and is then dropped.
	bounds.Eventually(t, "a write to the region", func(context.Context) error {
		_, err := c.ctlAt(c.Nodes[0], "put", "a/quorum", "restored")
		return err
	})
	c.awaitReplicas(3)
	if !holds(holder) || slices.Contains(c.Regions()[0].Peers, tc.Peer{Store: c.store(spare).ID, StoreName: spare.Name, Role: "voter"}) {
		t.Fatal("the canceled move took place")
	}

	l := c.startLoad()
	l.planned("move a replica", func() { move(holder, spare) })
	c.awaitTableBytes(spare, size, 3*size)
	l.planned("move the leader's replica back", func() {
		c.Admin("region", "transfer", region, spare.Name)
		move(spare, holder)
	})
	c.awaitTableBytes(spare, 0, size/4)

	l.planned("drain "+holder.Name, func() { c.Admin("store", "drain", holder.Name) })
	if s := c.store(holder); s.Replicas != 0 || s.State != "drained" || !s.Alive {
		t.Errorf("after the drain: %+v", s)
	}
	bounds.Eventually(t, "the leader count, which stores report", func(context.Context) error {
		if s := c.store(holder); s.Leaders != 0 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	c.awaitReplicas(3)
	c.awaitTableBytes(holder, 0, size/4)
	l.planned("undo the drain and move back", func() {
		c.Admin("store", "drain", holder.Name, "--undo")
		move(holders[1], holder)
	})
	l.verify()
	if keys := c.ctl("get", "a/big/", "--prefix", "--keys-only"); len(strings.Fields(keys)) != size/(256<<10) {
		t.Errorf("keys after the moves:\n%s", keys)
	}
}
