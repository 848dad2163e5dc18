// Package authtest has a placement group that knows settings and nothing else.
package authtest

import (
	"context"
	"slices"
	"sync"
	"time"

	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Group is the state that all nodes share.
type Group struct {
	mu       sync.Mutex
	fence    pdpb.Fence
	settings []pdpb.Setting
	changed  chan struct{}
}

// Node is what one node knows of a group: all of it, unless it is held back.
type Node struct {
	Group *Group
	// Revision is that of the store.
	Revision func() mvcc.Revision
	// BeforeChange, if not nil, is called before the node changes something.
	BeforeChange func()

	held         bool
	heldFence    pdpb.Fence
	heldSettings []pdpb.Setting
}

// NewGroup returns a group without settings.
func NewGroup() *Group { return &Group{changed: make(chan struct{})} }

// Hold makes the node hear of no change until the end of release.
func (n *Node) Hold() (release func()) {
	n.Group.mu.Lock()
	defer n.Group.mu.Unlock()
	n.held, n.heldFence, n.heldSettings = true, n.Group.fence, n.Group.settings
	return func() {
		n.Group.mu.Lock()
		defer n.Group.mu.Unlock()
		n.held = false
		n.Group.tell()
	}
}

func (g *Group) tell() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// Settings implements auth.Settings.
func (n *Node) Settings() (pdpb.Fence, []pdpb.Setting) {
	n.Group.mu.Lock()
	defer n.Group.mu.Unlock()
	if n.held {
		return n.heldFence, n.heldSettings
	}
	return n.Group.fence, n.Group.settings
}

// WaitSettings implements auth.Settings.
func (n *Node) WaitSettings(ctx context.Context, fence pdpb.Fence) error {
	for {
		n.Group.mu.Lock()
		changed := n.Group.changed
		n.Group.mu.Unlock()
		if now, _ := n.Settings(); now >= fence {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// ChangeSettings implements auth.Settings.
func (n *Node) ChangeSettings(_ context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	if n.BeforeChange != nil {
		n.BeforeChange()
	}
	g := n.Group
	g.mu.Lock()
	defer g.mu.Unlock()
	if fence != g.fence+1 {
		return n.Revision(), auth.ErrOvertaken
	}
	g.fence = fence
	g.settings = slices.Clone(g.settings) // readers keep what they got
	for _, c := range changes {
		g.settings = slices.DeleteFunc(g.settings, func(s pdpb.Setting) bool { return s.Name == c.Name })
		if c.Value != nil {
			g.settings = append(g.settings, c)
		}
	}
	g.tell()
	return n.Revision(), nil
}

// ReadPoint implements auth.Settings.
func (n *Node) ReadPoint(context.Context) (pdpb.ReadPoint, error) {
	n.Group.mu.Lock()
	defer n.Group.mu.Unlock()
	return pdpb.ReadPoint{Rev: n.Revision(), Fence: n.Group.fence}, nil
}

// Changed implements auth.Settings.
func (n *Node) Changed() <-chan struct{} {
	n.Group.mu.Lock()
	defer n.Group.mu.Unlock()
	return n.Group.changed
}

// Mark implements auth.Settings. A node that is held back still knows the group's position.
func (n *Node) Mark() pdpb.Mark {
	n.Group.mu.Lock()
	defer n.Group.mu.Unlock()
	return pdpb.Mark{Rev: n.Revision(), Fence: n.Group.fence}
}

// WaitRevision implements auth.Settings.
func (n *Node) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	for n.Mark().Rev < rev {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
