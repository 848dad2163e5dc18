package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"braid/cmd/internal/base/disk/dirhandle"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

// Identity says whose data a directory holds, so that a store is never started on another's.
// Copies share their slices and maps, which are replaced and never modified.
//
// Releases that support only cluster version 1 ignore the fields after Joining, and drop them when they start.
type Identity struct {
	// Format is the cluster version that a release must support to open the directory (V2).
	Format    pdpb.Level     `json:"format"`
	ClusterID uint64         `json:"clusterID"`
	StoreID   raftid.StoreID `json:"storeID"`
	Name      string         `json:"name"`
	// Mode is the one that the cluster was created in. Neither a flag (A16) nor a conversion changes it, so
	// neither do Terms.
	Mode string `json:"mode"`
	// Starts counts the starts on this directory, this one included. It tells one life of the store
	// from another, whatever the clock says.
	Starts uint64 `json:"starts"`
	// Joining is set until the store knows the cluster that it is a member of. A member that lost
	// its directory stays joining however often it is started, so the others go on refusing it.
	Joining bool `json:"joining,omitempty"`

	// Terms are compared in the peer handshake. A member that joined later inherits them.
	Terms string `json:"terms,omitempty"`
	// Lineage is shared by the members of a generation. Releases before 0.6 drop it, and Advertised.
	Lineage Lineage `json:"lineage,omitzero"`
	// Advertised has the --initial-advertise-peer-urls of the members whose URLs in the table are spelled differently.
	Advertised map[raftid.StoreID][]string `json:"advertised,omitempty"`
	// Founders are the members that bootstrapped the cluster, by id. Only a founder has them.
	Founders []pdpb.Store `json:"founders,omitempty"`
	// Claim is the random number with which a member that joined later claimed its id (N4).
	Claim uint64 `json:"claim,omitempty"`
	// Table is the newest known member table; nil at cluster version 1.
	Table *pdpb.Cluster `json:"-"`
	// Runs are the latest starts on this directory, oldest first.
	Runs []Run `json:"runs,omitempty"`
	// History tells crashes from planned restarts. Releases before 0.8 drop it.
	History standing.History `json:"history,omitzero"`
	// Started holds the other members that are known to have started (N0), with their latest run if it is known.
	Started map[raftid.StoreID]Run `json:"started,omitempty"`
	// RemovedNames has the names of the members that this one has seen removed. The table keeps only their ids.
	RemovedNames map[raftid.StoreID]string `json:"removedNames,omitempty"`
	// Outdated is set once the cluster is known to have seen a newer directory of this member.
	Outdated bool `json:"outdated,omitempty"`
	// Founded is when the directory began an empty cluster of one. Release 0.9 drops it, and Displaced.
	Founded time.Time `json:"founded,omitzero"`
	// Displaced is the member of another cluster at whose URL it did so, if that is known (N10). Outdated is set too.
	Displaced ForeignMember `json:"displaced,omitzero"`
	// Release is that of the latest start. Release 0.9 and earlier ones drop it.
	Release string `json:"release,omitempty"`
	// Forced is set if the latest start had --force-new-cluster.
	Forced bool `json:"forced,omitempty"`
	// WasSingleGroup is set in a cluster recovered from a converted one, whose flags may still say --single-group.
	WasSingleGroup bool `json:"wasSingleGroup,omitempty"`
}

// ForeignMember names a member of another cluster.
type ForeignMember struct {
	ClusterID uint64         `json:"clusterID"`
	StoreID   raftid.StoreID `json:"storeID"`
}

// Converted reports whether the cluster is known to have changed from single-group to multi-group mode (V3).
func (id *Identity) Converted() bool {
	return id.WasSingleGroup || id.Mode == pdpb.SingleGroup.String() && id.Table.MultiGroup()
}

// Run identifies one start. Copies of a directory reach the same Start, but with different random IDs.
type Run struct {
	Start uint64 `json:"start"`
	ID    uint64 `json:"id"`
}

// runsMax bounds Identity.Runs. An old copy that is started more often than this without meeting a peer is
// recognized only by its short Raft logs.
const runsMax = 32

// CountStart records a new run.
func (id *Identity) CountStart(random uint64) {
	id.Starts++
	id.Runs = append(slices.Clone(id.Runs[max(0, len(id.Runs)-runsMax+1):]), Run{id.Starts, random})
}

// identityFile stores the table in its wire encoding, which does not depend on Go's field names.
type identityFile struct {
	Identity
	EncodedTable []byte `json:"table,omitempty"`
}

// ReadIdentity returns the identity of a data directory, or nil if it has none.
func ReadIdentity(dir string) (*Identity, error) {
	path := identityPath(dir)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", path, err)
	}
	var file identityFile
	err = json.Unmarshal(data, &file)
	if file.Format > pdpb.LevelMax || err == nil && file.Format < pdpb.LevelStatic {
		return nil, fmt.Errorf("data directory %s has layout version %d and this binary reads versions 1 to %d: use the binary that wrote it", dir, file.Format, pdpb.LevelMax)
	}
	if err == nil && len(file.EncodedTable) > 0 {
		file.Table, err = pdpb.DecodeCluster(file.EncodedTable)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is damaged (%w): move the data directory away, and replace the member or restore a snapshot", path, err)
	}
	return &file.Identity, nil
}

func identityPath(dir string) string { return filepath.Join(dir, IdentityFile) }

// CheckRestart fails if a running node has lost its identity. Files that vanish look like corruption, and a restart on
// an emptied directory could found a new cluster.
func CheckRestart(dir string) error {
	if _, err := os.Stat(identityPath(dir)); err != nil {
		return fmt.Errorf("the data directory is incomplete: %w", err)
	}
	return nil
}

// WriteIdentity replaces the identity atomically and durably.
func WriteIdentity(dir string, id Identity) error {
	data, err := encodeIdentity(id)
	if err != nil {
		return err
	}
	return WithReserve(dir, func() error { return ReplaceFile(identityPath(dir), data) })
}

// UpdateIdentity is WriteIdentity for a running member. It fails if the identity was deleted, so that a directory
// that kubeadm reset has emptied stays empty.
func UpdateIdentity(dir *dirhandle.Dir, id Identity) error {
	path := identityPath(dir.Path())
	stillExists := func() error {
		if _, err := dir.Stat(path); err != nil {
			return fmt.Errorf("failed to update the data directory: %w", err)
		}
		return nil
	}
	// Also before the temporary file is written, which would remain if the process were killed then.
	if err := stillExists(); err != nil {
		return err
	}
	data, err := encodeIdentity(id)
	if err != nil {
		return err
	}
	return WithReserve(dir.Locate(dir.Path()), func() error { return replaceIf(dir, path, data, stillExists) })
}

// FindMissingIdentity returns the path of a running member's identity if it was deleted, or "".
func FindMissingIdentity(dir *dirhandle.Dir) (string, error) {
	path := identityPath(dir.Path())
	_, err := dir.Inode(path)
	if errors.Is(err, fs.ErrNotExist) {
		return path, nil
	}
	return "", err
}

func encodeIdentity(id Identity) ([]byte, error) {
	file := identityFile{Identity: id}
	if id.Table != nil {
		file.EncodedTable = id.Table.Append(nil)
	}
	data, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	return append(data, '\n'), nil
}
