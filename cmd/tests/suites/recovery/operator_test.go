package recovery

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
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
	c.KillNodes(c.ring[4:]...)
	return c.ring[4:], values
}

func (c *cluster) enableAuth() {
	c.AddUser("writer", "secret", tc.AllKeys)
	c.EnableAuth("secret")
	c.LogIn("root", "secret")
}

// TestCommand makes an operator's mistakes with authentication on, and then recovers.
func TestCommand(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	c.enableAuth()
	running := func(n *proc.Node) string { return fmt.Sprintf(`member "%s" is running.*; nothing was changed`, n.Name) }
	c.unchangedBy(func() {
		c.recover(c.ring[:1], "--yes").Fails(running(c.ring[0])) // the endpoint itself
		c.recover(c.ring[4:5], "--yes", "--accept-loss").Fails(running(c.ring[4]))
		c.Braid("recover", "--lost=nobody", "--yes").Fails("nobody")
		c.Braid("recover", "--lost=", "--yes").Exits(0, "--lost names no member")
	})

	lost, values := c.loseTwo()
	ids := c.Regions()
	plan := []string{
		fmt.Sprintf(`(?m)^%d .* %s +nothing\n%d .* %s +nothing\nNothing is lost`, ids[3].ID, c.ring[3].Name, ids[4].ID, c.ring[0].Name),
		fmt.Sprintf(`Members to remove for good: (%s, %s|%[2]s, %[1]s)\.`, lost[0].Name, lost[1].Name),
	}
	c.unchangedBy(func() {
		c.recover(lost, "--dry-run", "--yes").Succeeds(append(plan, "Dry run: nothing was changed")...)
		r := tc.Parse[report](t, c.recover(lost, "--dry-run", "-o", "json").Succeeds(plan...))
		if !r.DryRun || r.Recovered || r.Loss || len(r.Regions) != 2 || !slices.Equal(r.LostMembers, []member{{lost[0].Name}, {lost[1].Name}}) {
			t.Errorf("the report of a dry run is %+v", r)
		}
		c.recover(append([]*proc.Node{c.ring[1]}, lost...), "--yes", "--accept-loss").Fails(running(c.ring[1]))
		c.recover(lost[:1], "--yes").AwaitOutput("or name it as lost too").Signal(os.Interrupt).Fails("interrupted; nothing was changed")

		c.Braid("recover", "--lost="+lost[0].Name+",nobody", "--yes").Fails(`no store has the name or id "nobody"`)

		c.recover(lost, "--yes", "--user=").Fails("user name is empty")
		c.recover(lost, "--yes", "--user=root:wrong").Fails("authentication failed")
		c.recover(lost, "--yes", "--user=writer:secret").Fails("permission denied")

		c.recover(lost).Fails("not confirmed") // the input ends
		c.recover(lost).AwaitOutput(prompt).Type("y").Fails("not confirmed.*; nothing was changed")
		interrupted := c.recover(lost).AwaitOutput(prompt).Signal(os.Interrupt)
		<-interrupted.Exited // Fails would end the input, which could end the prompt before the signal does
		interrupted.Fails("nothing was changed")
		c.recover(lost).AwaitOutput(prompt).Signal(os.Kill).Exits(-1)
	})

	c.recover(lost).AwaitOutput(prompt).Type("yes").Succeeds(append(plan, `Recovered 2 region\(s\)`)...)
	c.checkIntact(values)
}

// checkIntact checks that the keys and their history are as before a recovery, and that every part takes writes.
func (c *cluster) checkIntact(values map[string]string) {
	c.T.Helper()
	if got := c.values(allKeys); !maps.Equal(got, values) {
		c.T.Errorf("the keys are %q, want %q", got, values)
	}
	var history []tc.Event
	for _, p := range c.parts {
		history = append(history, tc.Event{Key: p.key("key"), Value: "value", Rev: int64(len(history)) + 2, Version: 1})
	}
	for _, p := range c.parts {
		history = append(history, tc.Event{Key: p.key("key"), Value: "new", Rev: int64(len(history)) + 2, Version: 2})
		c.put(p.key("key"), "new")
	}
	c.Watch(c.ring[1], tc.AllKeys, 1).CheckEvents(history)
}

// TestInterrupted kills the command and a survivor right after the commit, and repeats the command.
func TestInterrupted(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	lost, values := c.loseTwo()
	survivor := c.ring[3]
	cmd := c.recover(lost, "--yes")
	c.awaitLog("replaced the regions without a quorum")
	c.KillNodes(survivor)
	cmd.Signal(os.Kill).Exits(-1)

	// No region of the stopped survivor lists this member, so its removal goes on.
	bounds.Eventually(t, "removing "+lost[1].Name, func(context.Context) error {
		if stores := c.Stores().Stores; len(stores) != 5 {
			return fmt.Errorf("the stores are %+v", stores)
		}
		return nil
	})
	c.Braid("recover", "--lost="+lost[0].Name+",nobody", "--yes").Fails(`no store has the name or id "nobody"`)
	// The command cannot finish without the survivor, and must not give up its writes.
	cmd = c.recover(lost, "--yes", "--accept-loss").AwaitOutput(fmt.Sprintf("member %q has a replica", survivor.Name))
	c.StartNodes(survivor)
	cmd.Succeeds("Nothing to do")
	c.checkIntact(values)
	c.awaitRefilled(timeout, lost)
	c.unchangedBy(func() {
		c.recover(lost, "--yes").Succeeds("Nothing to do")
		c.recover(nil, "--yes").Succeeds("every recovered region has a leader")
	})
}

// TestRepeatedAfterRemoval interrupts the command while the regions have no leaders. The members are removed first.
func TestRepeatedAfterRemoval(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 6, 6)
	lost, values := c.loseTwo()
	cmd := c.recover(lost, "--yes")
	c.awaitLog("replaced the regions without a quorum")
	cmd.Signal(os.Interrupt).Fails("repeat the command")
	bounds.Eventually(t, "removing the members", func(context.Context) error {
		if stores := c.Stores().Stores; len(stores) != 4 {
			return fmt.Errorf("the stores are %+v", stores)
		}
		return nil
	})
	// The endpoint remembers the names through a restart.
	c.KillNodes(c.ring[1])
	c.StartNodes(c.ring[1])
	endpoint := "--endpoints=" + c.ring[1].Endpoint()
	c.Braid("recover", "--lost="+lost[0].Name+",nobody", "--yes", endpoint).Fails(`no store has the name or id "nobody"`)
	c.recover(lost, "--yes", endpoint).Succeeds(fmt.Sprintf("%q has already been removed", lost[0].Name), "Nothing to do")
	c.checkIntact(values)
}

func TestPDWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, 3)
	lost := c.ring[1:]
	const offline = "recover offline, with --data-dir"
	c.unchangedBy(func() {
		c.KillNodes(lost...)
		c.recover(lost, "--yes", "--accept-loss").Fails("needs a majority; .*" + offline)
		c.recover(lost[:1], "--yes", "--command-timeout=2s").AwaitOutput(offline).Signal(os.Interrupt).Fails("nothing was changed")
		c.StartNodes(lost...)
	})

	c.enableAuth()
	c.KillNodes(lost...)
	c.recover(lost, "--yes", "--command-timeout=2s").Fails("a login needs .*" + offline)
}
