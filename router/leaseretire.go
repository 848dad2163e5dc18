package router

import (
	"context"
	"slices"

	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// retireBatch bounds the leases of one command.
const retireBatch = 512

// RetireLeases makes all leases that exist now run out without renewals (L16), and returns their number.
func RetireLeases(ctx context.Context, r *Router) (int, error) {
	var grants map[int64]uint64 // of the first listing
	for {
		list, _, err := r.Leases(ctx)
		if err != nil {
			return 0, err
		}
		if grants == nil {
			grants = make(map[int64]uint64, len(list))
			for _, l := range list {
				grants[l.ID] = l.Record.Grant
			}
		}
		// A region that has split meanwhile skips the records that it gave away, so only a listing shows the end.
		list = slices.DeleteFunc(list, func(l regionpb.Lease) bool { return l.Record.Retired() || grants[l.ID] != l.Record.Grant })
		if len(list) == 0 {
			return len(grants), nil
		}
		err = retire(ctx, r, list)
		if err != nil {
			return 0, err
		}
	}
}

func retire(ctx context.Context, r *Router, list []regionpb.Lease) error {
	byHome := map[pdpb.RegionID][]regionpb.LeaseLeft{}
	for _, l := range list {
		home, ok := r.LeaseHome(l.ID)
		if !ok {
			return ErrNoRegion
		}
		rec := *l.Record
		rec.Retire()
		byHome[home.ID] = append(byHome[home.ID], regionpb.LeaseLeft{ID: l.ID, Grant: rec.Grant, Remaining: rec.Remaining})
	}
	for _, leases := range byHome {
		for batch := range slices.Chunk(leases, retireBatch) {
			err := r.LeaseCheckpoint(ctx, batch, 0)
			if err != nil {
				return err
			}
		}
	}
	return nil
}
