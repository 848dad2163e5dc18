package node

import (
	"path/filepath"

	"braid/cmd/internal/diskspace"
)

// snapshotDir is where snapshots for clients are made. What is in it belongs to one life of the process.
func (n *Node) snapshotDir() string { return filepath.Join(n.cfg.DataDir, "snapshots") }

// snapshotSpace is how many bytes a snapshot may take there without causing NOSPACE. Once the disk is that full,
// a backup matters more.
func (n *Node) snapshotSpace() (uint64, error) {
	s := n.space.data.Sample()
	if s.Level != diskspace.Full {
		s.Available -= s.Headroom
	}
	return uint64(max(s.Available, 0)), nil
}
