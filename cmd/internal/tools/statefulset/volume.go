package statefulset

import (
	"errors"
	"io/fs"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
)

// readVolume fills in the facts about a data directory.
func (f *facts) readVolume(dir string) error {
	id, err := datadir.ReadIdentity(dir)
	if err != nil {
		return err
	}
	origin, err := datadir.ReadRestored(dir)
	if err != nil {
		return err
	}
	switch {
	case id == nil && origin == nil:
		f.volume = unclaimed(dir)
		return nil
	case id == nil:
		f.volume = restored
		if c := origin.Cluster; c != nil {
			f.clusterID, f.memberID, f.founders = c.ID, uint64(c.Self), len(c.Founders)
		}
		return nil
	}
	f.clusterID, f.memberID = id.ClusterID, uint64(id.StoreID)
	for _, m := range admission.Members(id) {
		if m.ID == id.StoreID {
			f.peerURLs = m.PeerURLs
		}
	}
	switch {
	case errors.Is(admission.CheckSelf(id), admission.ErrRemoved):
		f.volume = removed
	case id.Joining && id.Claim != 0:
		f.volume = joining
	case id.Joining && origin != nil:
		f.volume, f.founders = restored, len(id.Founders)
	case id.Joining:
		f.volume = founding
	default:
		f.volume = member
	}
	return nil
}

// unclaimed classifies a directory without an identity. The node reports why one is unusable.
func unclaimed(dir string) contents {
	if err := datadir.CheckUnused(dir); err == nil || errors.Is(err, fs.ErrNotExist) {
		return empty
	}
	return foreign
}
