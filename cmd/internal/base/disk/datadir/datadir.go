// Package datadir manages a node's data directory: its lock, its permissions, the names of its parts, the
// identity file that says whose data it holds, and the file that says what it was restored from. The log and the state
// engine manage their own folders.
package datadir

// The parts of a data directory.
const (
	IdentityFile = "identity.json"
	WALDir       = "wal"
	StateDir     = "state"
	// RestoredFile describes the snapshot that the directory was restored from.
	RestoredFile = "restored.json"
	// RestoringDir holds a restore that is running or was interrupted.
	RestoringDir = ".restoring"
)
