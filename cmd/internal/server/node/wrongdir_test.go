package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
)

// An operator replaces a lost directory with a copy of another member's.
func TestAnotherMembersDirectoryIsRefused(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.tune.segmentBytes = 1 << 20
	c.start(c.nodes...)
	original, lost := c.nodes[1], c.nodes[2]
	c.stop(original, lost)
	lost.cfg.DataDir = filepath.Join(t.TempDir(), "copy")
	c.noError(os.CopyFS(lost.cfg.DataDir, os.DirFS(original.cfg.DataDir)))
	lost.refusesToStart("belongs to member", original.cfg.Name, "member add")
	c.start(original)
	original.put("a", "1")
}

// A wiped member whose flags list only itself founds a cluster with the old ids. A former peer stops it, and only
// a new generation lets it run again.
func TestWipedSoleFounder(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2)
	founder, joiner := c.nodes[0], c.nodes[1]
	founder.listOnlyItself()
	c.start(founder)
	founder.addVoter(7, joiner)
	c.start(joiner)
	c.stop(joiner, founder)
	founder.cfg.DataDir = t.TempDir()
	c.start(founder)
	founder.put("a", "new")

	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(within(t))
	go func() { ended <- joiner.tryStart(ctx) }()
	defer func() {
		if cancel(); <-ended == nil {
			t.Error("the former peer joined the new cluster")
		}
	}()
	var err error
	select {
	case err = <-founder.n.Done():
	case <-within(t).Done():
	}
	if !errors.As(err, new(*admission.LostDataError)) {
		t.Fatalf("the wiped member stopped with %v", err)
	}
	c.stop(founder)
	founder.refusesToStart("outdated copy")
	founder.cfg.ForceNewCluster = true
	c.start(founder)
	if got := founder.get("a"); got != "new" {
		t.Errorf("a is %q", got)
	}
}

// Only its identity shows that a member outside the placement group has ever voted.
func TestIdentityWithoutLogIsRefused(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2)
	c.start(c.nodes...)
	c.nodes[0].put("a", "1")
	c.stop(c.nodes...)
	for _, n := range c.nodes {
		c.noError(errors.Join(os.RemoveAll(filepath.Join(n.cfg.DataDir, datadir.WALDir)), os.RemoveAll(filepath.Join(n.cfg.DataDir, datadir.StateDir))))
		for range 2 {
			n.refusesToStart("is gone", "member remove")
		}
	}
}
