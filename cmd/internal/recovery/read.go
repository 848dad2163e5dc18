package recovery

import (
	"context"
	"errors"
	"fmt"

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

// read visits the live keys in order, and then the leases. A version is valid only during its call.
func (c *cover) read(ctx context.Context, opts mvcc.ScanOptions, key func(*mvcc.Version) error, lease func(id, ttl, remaining int64) error) (Contents, error) {
	leases, err := c.leases()
	if err != nil {
		return Contents{}, err
	}
	n, err := c.readKeys(ctx, opts, leases, key)
	if err != nil {
		return n, err
	}
	for id, l := range leases {
		if err := lease(id, l.ttl, l.remaining); err != nil {
			return n, err
		}
		n.Leases++
	}
	return n, ctx.Err()
}

// readKeys visits the live keys in order, except those whose lease is not in leases.
func (c *cover) readKeys(ctx context.Context, opts mvcc.ScanOptions, leases map[int64]leaseTimes, key func(*mvcc.Version) error) (n Contents, err error) {
	for _, p := range c.parts {
		if p.state == nil {
			continue
		}
		scanErr := p.state.Scan(p.span, c.revision, opts, func(v *mvcc.Version) bool {
			if err = ctx.Err(); err != nil {
				return false
			}
			if _, ok := leases[v.Lease]; v.Lease != 0 && !ok {
				n.Orphans++
				return true
			}
			n.Keys++
			err = key(v)
			return err == nil
		})
		if err := errors.Join(err, scanErr); err != nil {
			return n, err
		}
	}
	return n, nil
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
