package recovery

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
)

// loseTwo writes a key to every part of a cluster of six, and kills the last two nodes once the survivors hold them.
// Parts 3 and 4 lose their quorum, and continue on ring[3] and ring[0].
func (c *cluster) loseTwo() (lost []*proc.Node, values map[string]string) {
	for _, p := range c.parts {
		c.put(p.key("key"), "value")
	}
	c.awaitApplied(c.ring[3], c.parts[3].key("key"))
	c.awaitApplied(c.ring[0], c.parts[4].key("key"))
	values = c.values(allKeys)
	c.kill(c.ring[4:]...)
	return c.ring[4:], values
}

func (c *cluster) enableAuth() {
	auth, ctx := c.kv(), bounded(c.t)
	for _, name := range []string{"root", "writer"} {
		_, err := auth.UserAdd(ctx, name, "secret")
		must(c.t, err)
		_, err = auth.RoleAdd(ctx, name)
		must(c.t, err)
		_, err = auth.UserGrantRole(ctx, name, name)
		must(c.t, err)
	}
	_, err := auth.RoleGrantPermission(ctx, "writer", allKeys.start, allKeys.end, clientv3.PermissionType(clientv3.PermReadWrite))
	must(c.t, err)
	_, err = auth.AuthEnable(ctx)
	must(c.t, err)
	c.user = "root:secret"
	clear(c.clients)
}

// TestCommand makes an operator's mistakes with authentication on, and then recovers.
func TestCommand(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	c.enableAuth()
	running := func(n *proc.Node) string { return fmt.Sprintf(`member "%s" is running.*; nothing was changed`, n.Name) }
	c.unchangedBy(func() {
		c.recover(c.ring[:1], "--yes").fails(running(c.ring[0])) // the endpoint itself
		c.recover(c.ring[4:5], "--yes", "--accept-loss").fails(running(c.ring[4]))
		c.start("recover", "--lost=nobody", "--yes").fails("nobody")
		c.start("recover", "--lost=", "--yes").exits(0, "--lost names no member")
	})

	lost, values := c.loseTwo()
	ids := c.regions()
	plan := []string{
		fmt.Sprintf(`(?m)^%d .* %s +nothing\n%d .* %s +nothing\nNothing is lost`, ids[3].ID, c.ring[3].Name, ids[4].ID, c.ring[0].Name),
		fmt.Sprintf(`Members to remove for good: (%s, %s|%[2]s, %[1]s)\.`, lost[0].Name, lost[1].Name),
	}
	c.unchangedBy(func() {
		c.recover(lost, "--dry-run", "--yes").succeeds(append(plan, "Dry run: nothing was changed")...)
		r := parseReport(t, c.recover(lost, "--dry-run", "-o", "json").succeeds(plan...))
		if !r.DryRun || r.Recovered || r.Loss || len(r.Regions) != 2 || !slices.Equal(r.LostMembers, []member{{lost[0].Name}, {lost[1].Name}}) {
			t.Errorf("the report of a dry run is %+v", r)
		}
		c.recover(append([]*proc.Node{c.ring[1]}, lost...), "--yes", "--accept-loss").fails(running(c.ring[1]))
		c.recover(lost[:1], "--yes").awaitOutput("or name it as lost too").signal(os.Interrupt).fails("interrupted; nothing was changed")

		c.start("recover", "--lost="+lost[0].Name+",nobody", "--yes").fails(`no store has the name or id "nobody"`)

		c.recover(lost, "--yes", "--user=").fails("user name is empty")
		c.recover(lost, "--yes", "--user=root:wrong").fails("authentication failed")
		c.recover(lost, "--yes", "--user=writer:secret").fails("permission denied")

		c.recover(lost).fails("not confirmed") // the input ends
		c.recover(lost).answer("y").fails("not confirmed.*; nothing was changed")
		c.recover(lost).awaitOutput(prompt).signal(os.Interrupt).fails("nothing was changed")
		c.recover(lost).awaitOutput(prompt).signal(os.Kill).exits(-1)
	})

	c.recover(lost).answer("yes").succeeds(append(plan, `Recovered 2 region\(s\)`)...)
	c.checkIntact(values)
}

// checkIntact checks that the keys and their history are as before a recovery, and that every part takes writes.
func (c *cluster) checkIntact(values map[string]string) {
	c.t.Helper()
	if got := c.values(allKeys); !maps.Equal(got, values) {
		c.t.Errorf("the keys are %q, want %q", got, values)
	}
	var history []event
	for _, p := range c.parts {
		history = append(history, event{p.key("key"), "value", int64(len(history)) + 2})
	}
	for _, p := range c.parts {
		history = append(history, event{p.key("key"), "new", int64(len(history)) + 2})
		c.put(p.key("key"), "new")
	}
	c.watch(c.ring[1], allKeys, 1).checkEvents(history)
}

// TestInterrupted kills the command and a survivor right after the commit, and repeats the command.
func TestInterrupted(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	lost, values := c.loseTwo()
	survivor := c.ring[3]
	cmd := c.recover(lost, "--yes")
	c.awaitLog("replaced the regions without a quorum")
	c.kill(survivor)
	cmd.signal(os.Kill).exits(-1)

	// No region of the stopped survivor lists this member, so its removal goes on.
	eventually(t, "removing "+lost[1].Name, func() error {
		if stores := c.stores().Stores; len(stores) != 5 {
			return fmt.Errorf("the stores are %+v", stores)
		}
		return nil
	})
	c.start("recover", "--lost="+lost[0].Name+",nobody", "--yes").fails(`no store has the name or id "nobody"`)
	// The command cannot finish without the survivor, and must not give up its writes.
	cmd = c.recover(lost, "--yes", "--accept-loss").awaitOutput(fmt.Sprintf("member %q has a replica", survivor.Name))
	must(t, survivor.Start(bounded(t)))
	cmd.succeeds("Nothing to do")
	c.checkIntact(values)
	c.awaitRefilled(timeout, lost)
	c.unchangedBy(func() {
		c.recover(lost, "--yes").succeeds("Nothing to do")
		c.recover(nil, "--yes").succeeds("every recovered region has a leader")
	})
}

// TestRepeatedAfterRemoval interrupts the command while the regions have no leaders. The members are removed first.
func TestRepeatedAfterRemoval(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	lost, values := c.loseTwo()
	cmd := c.recover(lost, "--yes")
	c.awaitLog("replaced the regions without a quorum")
	cmd.signal(os.Interrupt).fails("repeat the command")
	eventually(t, "removing the members", func() error {
		if stores := c.stores().Stores; len(stores) != 4 {
			return fmt.Errorf("the stores are %+v", stores)
		}
		return nil
	})
	// The endpoint remembers the names through a restart.
	c.kill(c.ring[1])
	must(t, c.ring[1].Start(bounded(t)))
	delete(c.clients, c.ring[1])
	endpoint := "--endpoints=" + c.ring[1].Endpoint()
	c.start("recover", "--lost="+lost[0].Name+",nobody", "--yes", endpoint).fails(`no store has the name or id "nobody"`)
	c.recover(lost, "--yes", endpoint).succeeds(fmt.Sprintf("%q has already been removed", lost[0].Name), "Nothing to do")
	c.checkIntact(values)
}

func TestPDWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, 3)
	lost := c.ring[1:]
	const offline = "recover offline, with --data-dir"
	c.unchangedBy(func() {
		c.kill(lost...)
		c.recover(lost, "--yes", "--accept-loss").fails("needs a majority; .*" + offline)
		c.recover(lost[:1], "--yes", "--command-timeout=2s").awaitOutput(offline).signal(os.Interrupt).fails("nothing was changed")
		must(t, (&proc.Cluster{Nodes: lost}).Start(bounded(t)))
	})

	c.enableAuth()
	c.kill(lost...)
	c.recover(lost, "--yes", "--command-timeout=2s").fails("a login needs .*" + offline)
}
