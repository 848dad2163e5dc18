package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
)

// Restored is what a restored directory says of itself besides its keys.
type Restored struct {
	pdpb.Restored
	Settings []pdpb.Setting
	// SplitKeys are the region boundaries of a recovered cluster or a backup, and those that the restore added.
	SplitKeys [][]byte
	// AutoSplitKeys are those of them that no operator chose, so that the scheduler may remove them.
	AutoSplitKeys [][]byte
	Origin
}

// Origin holds the facts of a restore or an import that constrain a start.
type Origin struct {
	// Cluster, if set, replaces the initial cluster flags.
	Cluster *InitialCluster `json:",omitempty"`
	// RegionReplicas, unless 0, replaces the default of --region-replicas. It is the old cluster's, or the restore's flag.
	RegionReplicas int `json:",omitempty"`
	// Replicas is set if the directory holds only this member's share of the ranges, for that number of replicas. The
	// cluster must then bootstrap with exactly that placement.
	Replicas int `json:",omitempty"`
	// Shares has, for each range between SplitKeys, the index of the first of the consecutive founders that hold it.
	// Without it, the shares are those of placement.InitialRegions.
	Shares []int `json:",omitempty"`
	// Recovered says that the directory continues a cluster, whose flags are not those of a first start.
	Recovered bool `json:",omitempty"`
	// Term is the Raft term from which a restored, recovered or imported cluster continues. It may keep its id, and Patroni
	// rejects a response whose term is below one that it has seen with that id.
	Term uint64 `json:",omitempty"`
	// RaiseAbove, unless 0, makes the cluster raise its revision at its first start. It is the highest revision that the
	// source is known to have reached, and may differ between members.
	RaiseAbove mvcc.Revision `json:",omitempty"`
	// EtcdFingerprint identifies the state of an imported etcd database.
	EtcdFingerprint string `json:",omitempty"`
}

// InitialCluster describes the new cluster and this member of it.
type InitialCluster struct {
	ID       uint64
	Self     raftid.StoreID
	Founders []pdpb.Store // by id
}

// RangeOf returns the index of the range between SplitKeys that contains a key.
func (r *Restored) RangeOf(key []byte) int {
	i, boundary := slices.BinarySearchFunc(r.SplitKeys, key, bytes.Compare)
	if boundary {
		i++
	}
	return i
}

// StandbyID takes the place of a snapshot's id in a cluster that began as a standby.
const StandbyID = 0x7374616e646279

// IsStandby reports whether the cluster began as a standby. r may be nil.
func (r *Restored) IsStandby() bool { return r != nil && r.ID == StandbyID }

// restoredFile is the form of Restored in its file.
type restoredFile struct {
	Format int
	pdpb.Restored
	// Settings are encoded, because names of alarms are no text, and a JSON string would damage them.
	Settings      []byte
	SplitKeys     [][]byte `json:",omitempty"`
	AutoSplitKeys [][]byte `json:",omitempty"`
	Origin
}

const (
	plainFormat = 1
	// shareFormat is for a file with Replicas. A release that ignored the field would serve missing ranges as empty.
	// It is also for one with AutoSplitKeys, because release 0.1 cannot decode the descriptors of such regions.
	shareFormat = 2
	// sizedShareFormat is for a file with Shares. Release 0.8 would ignore them, and so serve missing ranges as empty.
	sizedShareFormat = 3
)

// ReadRestored returns what a data directory was restored from, nil if it was not.
func ReadRestored(dir string) (*Restored, error) {
	data, err := os.ReadFile(filepath.Join(dir, RestoredFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var r *Restored
	if err == nil {
		r, err = decodeRestored(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, RestoredFile), err)
	}
	return r, nil
}

func decodeRestored(data []byte) (*Restored, error) {
	var version struct{ Format int }
	if err := json.Unmarshal(data, &version); err != nil {
		return nil, err
	}
	if version.Format < plainFormat || version.Format > sizedShareFormat {
		return nil, fmt.Errorf("it has version %d and this binary reads versions 1 to %d: use the binary that wrote it", version.Format, sizedShareFormat)
	}
	var rec restoredFile
	if err := json.Unmarshal(data, &rec); err != nil {
		return nil, err
	}
	if n := len(rec.Shares); n > 0 && (n != len(rec.SplitKeys)+1 || slices.Min(rec.Shares) < 0) {
		return nil, fmt.Errorf("its shares %v do not fit its %d ranges", rec.Shares, len(rec.SplitKeys)+1)
	}
	d := pdpb.NewDec(rec.Settings)
	r := &Restored{Restored: rec.Restored, Settings: d.Settings(), SplitKeys: rec.SplitKeys, AutoSplitKeys: rec.AutoSplitKeys, Origin: rec.Origin}
	return r, d.Done()
}

// WriteRestored durably creates the RestoredFile of a directory that has none.
func WriteRestored(dir string, r *Restored) error {
	format := plainFormat
	if r.Replicas > 0 || len(r.AutoSplitKeys) > 0 {
		format = shareFormat
	}
	if len(r.Shares) > 0 {
		format = sizedShareFormat
	}
	data, err := json.MarshalIndent(restoredFile{format, r.Restored, pdpb.AppendSettings(nil, r.Settings), r.SplitKeys, r.AutoSplitKeys, r.Origin}, "", "  ")
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, RestoredFile), os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(data, '\n'))
	return errors.Join(err, f.Sync(), f.Close(), wal.OS.SyncDir(dir))
}
