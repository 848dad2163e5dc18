package snapfile

import (
	"context"
	"errors"

	"braid/internal/export"
	"braid/internal/extsort"
	"braid/region/regionpb"
)

// Export sends the live keys and the leases at the newest revision. It sorts them in scratch before it calls begin.
func (c *Content) Export(ctx context.Context, scratch string, begin export.Begin, to export.Receiver) (err error) {
	newest := extsort.Sorter{Dir: scratch, LastOnly: true}
	defer func() { err = errors.Join(err, newest.Close()) }()
	for v, err := range c.Versions(0) {
		if err == nil {
			err = newest.AddVersion(ctx, &v)
		}
		if err != nil {
			return err
		}
	}
	if err := begin(c.Revision); err != nil {
		return err
	}
	unsent := map[int64]bool{} // leases that have keys
	for v, err := range newest.Versions(ctx) {
		if err != nil {
			return err
		}
		if v.Tombstone() {
			continue
		}
		if v.Lease != 0 {
			unsent[v.Lease] = true
		}
		if err := to.Key(v); err != nil {
			return err
		}
	}
	if err := c.Leases(func(id int64, rec regionpb.LeaseRecord) error {
		delete(unsent, id)
		return to.Lease(id, rec)
	}); err != nil {
		return err
	}
	// etcd keeps a key whose lease record is lost, so that lease's TTL is unknown.
	for id := range unsent {
		if err := to.Lease(id, regionpb.LeaseRecord{}); err != nil {
			return err
		}
	}
	return nil
}
