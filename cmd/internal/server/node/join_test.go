package node

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

// inEachMode runs a test for both modes in parallel.
func inEachMode(t *testing.T, test func(t *testing.T, mode func(*config.Config))) {
	t.Parallel()
	for name, mode := range map[string]func(*config.Config){"regions": splitAt("m"), "single-group": singleGroupMode} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, mode)
		})
	}
}

func (c *testCluster) noError(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (n *testNode) refusesToStart(want ...string) {
	n.t.Helper()
	err := n.tryStart(within(n.t))
	for _, w := range want {
		if err == nil || !strings.Contains(err.Error(), w) || strings.Contains(err.Error(), "\n") {
			n.t.Fatalf("starting %s: got %v, want one line with %q", n.cfg.Name, err, w)
		}
	}
}

func (n *testNode) storedIdentity() *datadir.Identity {
	n.t.Helper()
	id, err := datadir.ReadIdentity(n.cfg.DataDir)
	n.noError(err)
	return id
}

// orderCommand changes the member table without etcd's health checks.
func (n *testNode) orderCommand(cmd pdpb.Command) {
	n.t.Helper()
	res, err := n.n.oracle.Propose(within(n.t), order.Event{Kind: order.EventCluster, Command: &cmd})
	n.noError(errors.Join(err, res.Err(), n.n.peering.Learn(res.Cluster)))
}

func (n *testNode) addVoter(id raftid.StoreID, joiner *testNode) {
	n.t.Helper()
	joiner.cfg.InitialClusterState = config.ClusterExisting
	n.orderCommand(pdpb.Command{Kind: pdpb.AddMember, Member: id, PeerURLs: urlStrings(joiner.cfg.InitialAdvertisePeerURLs)})
}

func (n *testNode) listOnlyItself() {
	n.cfg.InitialCluster = types.URLsMap{n.cfg.Name: n.cfg.InitialAdvertisePeerURLs}
}

func holdVersion(c *config.Config) { c.HoldClusterVersion = true }

func autoPeerTLS(c *config.Config) {
	c.PeerAutoTLS = true
	c.ListenPeerURLs[0].Scheme, c.InitialAdvertisePeerURLs[0].Scheme = "https", "https"
	for _, urls := range c.InitialCluster {
		urls[0].Scheme = "https"
	}
}

func TestJoinRestoredClusterAndLeave(t *testing.T) {
	inEachMode(t, func(t *testing.T, mode func(*config.Config)) {
		source := newCluster(t, 1)
		source.start(source.nodes...)
		source.nodes[0].put("a", "restored")
		c := newCluster(t, 2, mode, autoPeerTLS)
		founder, joiner := c.nodes[0], c.nodes[1]
		_, err := restore.Run(within(t), snapshot(t, source.nodes[0].client()), founder.cfg.DataDir, restore.Options{})
		c.noError(err)
		founder.listOnlyItself()
		c.start(founder)

		joiner.cfg.InitialClusterState = config.ClusterExisting
		joiner.refusesToStart("error validating peerURLs", "member count is unequal")
		if id := joiner.storedIdentity(); id != nil {
			t.Fatalf("a refused node has the identity %+v", id)
		}
		founder.addVoter(7, joiner)
		c.start(joiner)
		founder.orderCommand(pdpb.Command{Kind: pdpb.RemoveMember, Member: founder.n.self})
		select {
		case err = <-founder.n.Done():
		case <-within(t).Done():
		}
		if !errors.Is(err, admission.ErrRemoved) {
			t.Fatalf("the removed member stopped with %v", err)
		}
		c.stop(founder)
		founder.refusesToStart("permanently removed")
		c.restart(joiner)
		if got := joiner.get("a"); got != "restored" || joiner.n.self != 7 {
			t.Errorf("member %s reads %q", joiner.n.self, got)
		}
	})
}

func TestJoinWithWrongFlags(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	c := newCluster(t, 2)
	founder, joiner := c.nodes[0], c.nodes[1]
	founder.listOnlyItself()
	c.start(founder)
	founder.put("a", "1")
	joiner.refusesToStart("cluster ID mismatch", "--initial-cluster-state=existing")

	founder.addVoter(7, joiner)
	joiner.cfg.InitialCluster[founder.cfg.Name] = founder.cfg.AdvertiseClientURLs
	joiner.refusesToStart("is not a peer URL")

	joiner.cfg.InitialCluster[founder.cfg.Name] = founder.cfg.InitialAdvertisePeerURLs
	c.start(joiner)
	if got := joiner.get("a"); got != "1" {
		t.Errorf("with corrected flags the joiner reads %q", got)
	}
}

// One of two founders is PD's only voter, so it needs nobody's vote.
func TestFounderOfTwoDoesNotServeAlone(t *testing.T) {
	skipIfShort(t)
	t.Parallel() // it mostly waits
	for i := range 2 {
		c := newCluster(t, 2)
		first, other := c.nodes[i], c.nodes[1-i]
		started := make(chan error, 1)
		go func() { started <- first.tryStart(within(t)) }()
		first.awaitLogged("waiting for the other founder", func() {
			if len(started) > 0 {
				t.Fatalf("%s has started alone: %v", first.cfg.Name, <-started)
			}
		})
		c.start(other)
		c.noError(<-started)
	}
}

// The witness has no quorum and has just restarted: it can rely only on its identity file (N0).
func TestLostDataIsRefusedWithoutQuorum(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.tiny()
	witness, victim := c.nodes[0], c.nodes[1]
	c.start(c.nodes...)
	c.stop(victim)
	current, old := victim.cfg.DataDir, filepath.Join(t.TempDir(), "old")
	c.noError(os.CopyFS(old, os.DirFS(current)))
	c.start(victim)
	victim.put("a", "1")
	c.eventually("the second run is recorded", func() bool { return witness.storedIdentity().Started[victim.n.self].Start == 2 })
	c.stop(c.nodes...)

	started := make(chan error, 1)
	go func() { started <- witness.tryStart(within(t)) }()
	victim.cfg.DataDir = t.TempDir()
	victim.refusesToStart("has already been bootstrapped", "member remove", "member add")
	victim.cfg.DataDir, victim.cfg.InitialClusterState = t.TempDir(), config.ClusterExisting
	victim.refusesToStart("has already been bootstrapped", "member remove", "member add")
	victim.cfg.DataDir = old
	for range 2 {
		victim.refusesToStart("outdated copy", "member remove", "member add")
	}
	victim.cfg.DataDir = current
	c.start(victim)
	c.noError(<-started)
	if got := witness.get("a"); got != "1" {
		t.Errorf("a is %q", got)
	}
}

// A copy from the member's latest run has the right history, so only its short log gives it away.
func TestRegressedLogStopsMember(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	// A new leader would not know what the member had acknowledged, and would simply repair its log.
	c := newCluster(t, 3, singleGroupMode, func(c *config.Config) { c.ElectionMs = 3000 })
	c.tune.segmentBytes = 1 << 20
	c.start(c.nodes...)
	victim, old := c.nodes[1], filepath.Join(t.TempDir(), "old")
	c.stop(victim)
	c.noError(os.CopyFS(old, os.DirFS(victim.cfg.DataDir)))
	c.start(victim)
	for range 10 {
		victim.put("a", "1")
	}
	victim.get("a")
	c.stop(victim)
	c.noError(datadir.WriteIdentity(old, *victim.storedIdentity()))
	victim.cfg.DataDir = old
	victim.refusesToStart("outdated copy", "member remove", "member add")
}

func TestDataDirectoryIsExclusiveAndPrivate(t *testing.T) {
	c := newCluster(t, 1)
	n, second := c.nodes[0], newCluster(t, 1).nodes[0]
	dir := n.cfg.DataDir
	c.noError(errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o755)))
	c.start(n)
	n.put("a", "1")
	c.noError(n.n.engine.Flush())
	file := snapshot(t, n.client())
	unfinished := filepath.Join(snapshotDir(n.n.cfg), "unfinished")
	c.noError(os.WriteFile(unfinished, nil, 0o600))
	before, err := os.ReadFile(filepath.Join(dir, datadir.IdentityFile))
	c.noError(err)

	second.cfg.DataDir = dir
	second.refusesToStart("in use by another process")
	if _, err := restore.Run(within(t), file, dir, restore.Options{}); !errors.Is(err, wal.ErrInUse) {
		t.Errorf("restore into a live directory: %v", err)
	}
	after, err := os.ReadFile(filepath.Join(dir, datadir.IdentityFile))
	c.noError(errors.Join(err, os.Remove(unfinished)))
	if !bytes.Equal(before, after) {
		t.Errorf("the identity changed from %s to %s", before, after)
	}

	c.stop(n)
	c.noError(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		return err
	}))
}
