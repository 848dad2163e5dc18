package restore

import (
	"context"
	"slices"

	"go.etcd.io/bbolt"

	"braid/cmd/internal/backup/snapfile"
	"braid/gateway/auth"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// fromSnapshot restores a snapshot file.
func fromSnapshot(ctx context.Context, file, dir string, o Options) (*Result, error) {
	db, err := snapfile.Open(file)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	sum, err := snapfile.Checksum(file, o.SkipHash)
	if err != nil {
		return nil, err
	}
	return install(dir, o, func(staging string, res *Result) error {
		res.ID = idOf(sum)
		res.addSplitKeys(o.SplitKeys)
		if err := readDatabase(ctx, db, staging, o, res); err != nil {
			return err
		}
		return snapfile.Read(db, res.checkAlarms)
	})
}

// checkAlarms keeps a snapshot's alarms, as etcdutl does, unless it is compacted at its last revision, as Braid's are.
func (res *Result) checkAlarms(c *snapfile.Content) error {
	generated := c.Revision > 1 && c.Floor == c.Revision
	res.Settings = slices.DeleteFunc(res.Settings, func(s pdpb.Setting) bool {
		a := auth.AlarmOf(s)
		if a != nil && !generated {
			res.warn(`the snapshot's %v alarm is restored, and refuses writes until "etcdctl alarm disarm"`, a.Alarm)
		}
		return a != nil && generated
	})
	return nil
}

// readDatabase writes the state engine into staging and completes res, whose ID is set.
func readDatabase(ctx context.Context, db *bbolt.DB, staging string, o Options, res *Result) error {
	return snapfile.Read(db, func(c *snapfile.Content) error {
		res.Revision, res.Floor = c.Revision, c.Floor
		if err := res.chooseReplicas(o, c.RegionReplicas()); err != nil {
			return err
		}
		if err := res.allowForLoss(o, c.Revision); err != nil {
			return err
		}
		return res.fill(staging, o, func(w *writer) error { return copyDatabase(ctx, c, w, o, res) })
	})
}

func copyDatabase(ctx context.Context, c *snapfile.Content, w *writer, o Options, res *Result) error {
	for v, err := range c.Versions(0) {
		if err == nil {
			err = w.Key(&v)
		}
		if err != nil {
			return err
		}
		if res.Versions++; w.bytes > 0 { // look only between batches
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if o.Progress != nil {
			o.Progress(c.Progress())
		}
	}
	err := c.Leases(func(id int64, rec regionpb.LeaseRecord) error {
		res.Leases++
		return w.Lease(id, rec)
	})
	if err == nil {
		res.Settings, err = c.Settings()
	}
	if err != nil {
		return err
	}
	partial, err := c.Partial()
	if partial {
		res.markPartial(c.Floor)
	}
	return err
}
