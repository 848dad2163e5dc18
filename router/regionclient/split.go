package regionclient

import (
	"bytes"
	"context"
	"errors"
	"sort"
	"time"

	"braid/internal/backoff"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
)

// splitRetry is how long a split waits for a newer directory.
const splitRetry = 10 * time.Millisecond

// Placement is what a split needs from the placement group.
type Placement interface {
	// Regions returns the directory, sorted by start key.
	Regions() []pdpb.Descriptor
	AllocIDs(ctx context.Context, n uint64) (first uint64, err error)
}

// Split splits the region that holds key at that key. It returns the region as it was and the new
// region's id. EpochMismatch means that the returned region already begins at key. auto marks
// the boundary as one that may be merged away automatically.
func (c *Client) Split(ctx context.Context, pd Placement, key []byte, auto bool) (d pdpb.Descriptor, child pdpb.RegionID, err error) {
	mismatch := regionpb.ErrorOf(regionpb.EpochMismatch)
	for {
		regions := pd.Regions()
		i := sort.Search(len(regions), func(i int) bool { return bytes.Compare(regions[i].Span.Start, key) > 0 })
		if i == 0 {
			return d, 0, router.ErrNoRegion
		}
		if d = regions[i-1]; !d.CanSplit(key) {
			return d, 0, mismatch
		}
		if child, err = c.splitRegion(ctx, pd, &d, key, auto); !errors.Is(err, mismatch) && !replicaGone(err) {
			return d, child, err
		}
		if err := backoff.Sleep(ctx, splitRetry); err != nil {
			return d, child, err
		}
	}
}

// replicaGone reports whether a request was refused because its replica moved away or merged.
func replicaGone(err error) bool {
	re, ok := errors.AsType[*regionpb.Error](err)
	return ok && (re.Code == regionpb.RegionNotFound || re.Code == regionpb.Stopped)
}

func (c *Client) splitRegion(ctx context.Context, pd Placement, d *pdpb.Descriptor, key []byte, auto bool) (pdpb.RegionID, error) {
	leader, local := c.Leader(d)
	if !local && leader == 0 {
		return 0, regionpb.ErrorOf(regionpb.NotLeader) // before an id is allocated, which costs a write
	}
	id, err := pd.AllocIDs(ctx, 1)
	if err != nil {
		return 0, err
	}
	req := &regionpb.SplitRequest{Region: d.ID, Child: pdpb.RegionID(id), Key: key, Auto: auto}
	if local {
		return await(ctx, func(reply func(pdpb.RegionID, error)) {
			c.cfg.Local.Split(req, func(err error) { reply(req.Child, err) })
		})
	}
	return forward(ctx, c, d, call{to: leader, method: rpcid.Split, payload: regionpb.AppendSplitRequest(nil, req)},
		func(data []byte) (pdpb.RegionID, error) { return req.Child, regionpb.DecodeSplitResponse(data) })
}
