package recovery

import (
	"context"
	"errors"
	"fmt"

	"braid/internal/export"
	"braid/mvcc"
	"braid/region/regionpb"
)

// Contents counts what a recovered state holds.
type Contents struct {
	Keys, Leases int64
	// Orphans are keys that are left out because their lease ended after the recovered revision, or
	// was recorded in a lost range. Nothing would ever delete them.
	Orphans int64
}

// export sends the live keys, except orphans, and then the leases.
func (c *cover) export(ctx context.Context, to export.Receiver) (n Contents, err error) {
	leases, err := c.leases()
	if err != nil {
		return n, err
	}
	for _, p := range c.parts {
		if p.state == nil {
			continue
		}
		scanErr := p.state.Scan(p.span, c.revision, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
			if err = ctx.Err(); err != nil {
				return false
			}
			if _, ok := leases[v.Lease]; v.Lease != 0 && !ok {
				n.Orphans++
				return true
			}
			n.Keys++
			err = to.Key(v)
			return err == nil
		})
		if err := errors.Join(err, scanErr); err != nil {
			return n, err
		}
	}
	for id, l := range leases {
		if err := to.Lease(id, regionpb.LeaseRecord{TTL: l.ttl, Remaining: l.remaining}); err != nil {
			return n, err
		}
		n.Leases++
	}
	return n, ctx.Err()
}

type leaseTimes struct{ ttl, remaining int64 }

func (c *cover) leases() (map[int64]leaseTimes, error) {
	leases := map[int64]leaseTimes{}
	for _, p := range c.parts {
		if p.state == nil {
			continue
		}
		var damaged error
		err := p.state.Records(mvcc.RecordLease, p.span, func(k mvcc.RecordKey, value []byte) bool {
			rec, err := regionpb.DecodeLeaseRecord(value)
			if err != nil {
				damaged = fmt.Errorf("lease %x: %w", uint64(k.ID), err)
				return false
			}
			if c.retire {
				rec.Retire()
			}
			leases[k.ID] = leaseTimes{rec.TTL, rec.Remaining}
			return true
		})
		if err := errors.Join(err, damaged); err != nil {
			return nil, fmt.Errorf("failed to read the leases of %v: %w", p.span, err)
		}
	}
	return leases, nil
}
