package host

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sort"

	"braid/mvcc"
	"braid/region/regionpb"
)

// hashPageRecords bounds a response to a few hundred kilobytes.
const hashPageRecords = 16384

// HashState is a pinned engine. The methods are those of mvcc/engine.Snapshot.
type HashState interface {
	Scan(span mvcc.Span, at mvcc.Revision, opts mvcc.ScanOptions, fn func(*mvcc.Version) bool) error
	// HashSelected omits records without reading their versions. Otherwise each page of a hash would read its first
	// revision from the start, which is quadratic after a large range delete.
	HashSelected(ctx context.Context, selected func(key []byte) bool, from mvcc.EventID, at, floor mvcc.Revision, fn func(*mvcc.HashRecord) error) error
	Close() error
}

// PinHash waits until the requested regions are complete, then pins their state.
func (s *Server) PinHash(ctx context.Context, req *regionpb.HashRequest) (regionpb.HashView, error) {
	replicas := make([]*Replica, len(req.Regions))
	for i, want := range req.Regions {
		if replicas[i] = s.Host.Served(want.ID); replicas[i] == nil {
			return nil, errNoReplica
		}
		if err := replicas[i].AwaitCut(ctx, req.Cut); err != nil {
			return nil, err
		}
	}
	state, err := s.Pin()
	if err != nil {
		return nil, err
	}
	v := &hashView{HashState: state, req: req}
	for i, r := range replicas {
		// Checked after pinning, so that nothing was discarded (X4) or collected (C1) before.
		pos := r.Applied()
		switch {
		case !r.Owns(pos.Descriptor.Span):
			err = errNoReplica
		case pos.Floor > max(req.Floor, 0):
			err = regionpb.ErrorOf(regionpb.Compacted)
		case pos.Descriptor.Epoch != req.Regions[i].Epoch:
			err = epochMismatch(pos.Descriptor)
		}
		if err != nil {
			return nil, errors.Join(err, state.Close())
		}
		v.spans = append(v.spans, pos.Descriptor.Span)
	}
	slices.SortFunc(v.spans, func(a, b mvcc.Span) int { return bytes.Compare(a.Start, b.Start) })
	return v, nil
}

// hashPage keeps nothing between pages: the records at one revision and floor do not change.
func (s *Server) hashPage(ctx context.Context, req *regionpb.HashRequest) (resp regionpb.HashResponse, err error) {
	v, err := s.PinHash(ctx, req)
	if err != nil {
		return resp, err
	}
	if req.OnlyAlive {
		resp.Alive, err = v.AnyAlive()
		return resp, errors.Join(err, v.Close())
	}
	resp.Last = true
	err = v.Walk(ctx, req.Alive, func(r regionpb.HashRecord) bool {
		if len(resp.Records) == hashPageRecords {
			resp.Last = false
			return false
		}
		resp.Records = append(resp.Records, r)
		return true
	})
	return resp, errors.Join(err, v.Close())
}

// hashView implements regionpb.HashView.
type hashView struct {
	HashState
	req   *regionpb.HashRequest
	spans []mvcc.Span // sorted and disjoint
}

func (v *hashView) AnyAlive() (alive bool, err error) {
	for i := 0; i < len(v.spans) && err == nil && !alive; i++ {
		err = v.Scan(v.spans[i], v.req.At, mvcc.ScanOptions{KeysOnly: true}, func(*mvcc.Version) bool {
			alive = true
			return false
		})
	}
	return alive, err
}

var errStopWalk = errors.New("host: hash walk stopped")

func (v *hashView) Walk(ctx context.Context, alive bool, yield func(regionpb.HashRecord) bool) error {
	q := v.req
	visit := func(r *mvcc.HashRecord) error {
		skip := r.IfEmpty && alive || r.Mod == q.AfterRev && r.Sub <= q.AfterSub
		if !skip && !yield(regionpb.Checksum(r)) {
			return errStopWalk
		}
		return nil
	}
	err := v.HashSelected(ctx, v.covers, mvcc.EventID{Rev: q.AfterRev, Sub: q.AfterSub}, q.At, q.Floor, visit)
	if errors.Is(err, errStopWalk) {
		return nil
	}
	return err
}

func (v *hashView) covers(key []byte) bool {
	i := sort.Search(len(v.spans), func(i int) bool { return bytes.Compare(v.spans[i].Start, key) > 0 })
	return i > 0 && v.spans[i-1].Contains(key)
}
