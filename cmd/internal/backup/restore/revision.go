package restore

import (
	"fmt"
	"time"

	"braid/cmd/internal/backup/raise"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// revisionMax leaves a new store as many revisions as an etcd ever has, whatever it begins with.
const revisionMax = mvcc.Revision(1) << 62

// allowForLoss makes the clients of the source notice that its later writes are gone, unless Options.KeepRevision is
// set. newest is the highest revision that the source is known to have reached. The id must be set.
func (res *Result) allowForLoss(o Options, newest mvcc.Revision) error {
	if o.KeepRevision {
		return nil
	}
	res.Term = max(res.Term, raise.Term(time.Now()))
	bump := mvcc.Revision(o.Bump)
	if bump < 0 || bump > revisionMax-res.Revision {
		return fmt.Errorf("--bump-revision=%d: the file is at revision %d, and a store may begin at %d at most", bump, res.Revision, revisionMax)
	}
	res.LeasesRetired = true
	res.distinguish("retired leases")
	res.Revision += bump
	// A bump is only a minimum: clients may have seen the raised revision of an earlier restore, of which a backup has no trace.
	res.Floor, res.RaiseAbove = res.Revision, max(newest, res.Revision)
	return nil
}

// Bootstrap returns the revision and the floor with which this founder would start PD. Founders may differ, because only
// the first proposal in PD's log counts. The regions keep the restored revision, like any that have been idle.
func Bootstrap(r *datadir.Restored, mode pdpb.Mode, now time.Time) pdpb.Restored {
	first := r.Restored
	if r.RaiseAbove > 0 && mode == pdpb.MultiGroup { // a single group's bootstrap is in no log; see raise.SingleGroup
		first.Revision = raise.Above(r.RaiseAbove, now)
		first.Floor = first.Revision
	}
	return first
}
