package integrity

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

const (
	// heartbeatEvery lets a client tell a long comparison from a node that hangs.
	heartbeatEvery = 250 * time.Millisecond
	// verifyRounds bounds the comparisons of a region whose live replicas decline, as during a split, move or compaction.
	verifyRounds = 3
)

// service serves `braid region verify`. The node needs no replica of the regions.
type service struct {
	integritypb.UnimplementedIntegrityServer
	checker *Checker
	leader  func(context.Context, *pdpb.Descriptor) raftid.StoreID
}

// Register adds the service that compares replicas on request. leader returns the store that leads a region, or zero.
func (c *Checker) Register(s grpc.ServiceRegistrar, leader func(context.Context, *pdpb.Descriptor) raftid.StoreID) {
	integritypb.RegisterIntegrityServer(s, &service{checker: c, leader: leader})
}

// Verify implements integritypb.IntegrityServer.
func (s *service) Verify(req *integritypb.VerifyRequest, stream grpc.ServerStreamingServer[integritypb.VerifyResponse]) error {
	keep, err := s.member(req.Keep)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(stream.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	results := make(chan *integritypb.VerifyResponse)
	var walkErr error
	wg.Go(func() {
		defer close(results)
		walkErr = s.walk(ctx, spanOf(req.StartKey, req.EndKey), keep, results)
	})
	for {
		resp, open := &integritypb.VerifyResponse{}, true
		select {
		case resp, open = <-results:
		case <-time.After(heartbeatEvery):
		}
		if !open {
			return walkErr
		}
		err := stream.Send(resp)
		if err != nil {
			return err
		}
	}
}

// member finds a member by its name, or its hexadecimal or decimal id. An empty text gives zero.
func (s *service) member(text string) (raftid.StoreID, error) {
	if text == "" {
		return 0, nil
	}
	var found []raftid.StoreID
	for _, m := range s.checker.cfg.Peers.Table().Members {
		if m.Name == text || fmt.Sprintf("%x", uint64(m.ID)) == text || fmt.Sprint(uint64(m.ID)) == text {
			found = append(found, m.ID)
		}
	}
	switch len(found) {
	case 0:
		return 0, status.Errorf(codes.NotFound, "no member has the name or id %q; braid store list shows them", text)
	case 1:
		return found[0], nil
	}
	return 0, status.Errorf(codes.InvalidArgument, "%q names several members; use one of the ids %v", text, found)
}

// walk follows the keys and not a list of regions, so a split or merge hides nothing.
func (s *service) walk(ctx context.Context, rest mvcc.Span, keep raftid.StoreID, results chan<- *integritypb.VerifyResponse) error {
	var repairs []comparison
	defer func() { // last, because a repair restarts a member, which may be this one
		for i := range repairs {
			s.checker.notify(s.checker.cfg.Peers.Tasks.Context(), &repairs[i])
		}
	}()
	select {
	case results <- &integritypb.VerifyResponse{Pd: s.checker.pd.compare(ctx)}:
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	for !rest.Empty() {
		x, left, err := s.compareFirst(ctx, rest, keep)
		if err != nil {
			return status.Errorf(codes.Unavailable, "%v; this command needs a quorum", err)
		}
		result := s.result(&x)
		if keep != 0 && x.differs {
			s.checkKeep(ctx, &x, result)
		}
		if len(x.outliers) > 0 {
			repairs = append(repairs, x)
		}
		select {
		case results <- &integritypb.VerifyResponse{Region: result, RegionsLeft: uint64(left), HeldBack: string(x.got.heldBack())}:
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
		if x.region.Span.End == nil {
			break
		}
		rest.Start = x.region.Span.End
	}
	return nil
}

// compareFirst compares the region at the start of span, and counts the others in it.
func (s *service) compareFirst(ctx context.Context, span mvcc.Span, keep raftid.StoreID) (x comparison, left int, err error) {
	c := s.checker
	for round := 1; ; round++ {
		regions := c.cfg.Order.Regions()
		first, found := slices.BinarySearchFunc(regions, span.Start, func(d pdpb.Descriptor, key []byte) int {
			if d.Span.Contains(key) {
				return 0
			}
			return bytes.Compare(d.Span.Start, key)
		})
		if !found {
			return x, 0, fmt.Errorf("the node knows no region at %s", mvcc.QuoteKey(span.Start))
		}
		left = 0
		for _, d := range regions[first+1:] {
			if span.Contains(d.Span.Start) {
				left++
			}
		}
		x, err = c.compare(ctx, &regions[first], keep)
		if err != nil || x.differs || !x.declined() || round == verifyRounds {
			return x, left, err
		}
		err = task.Sleep(ctx, c.cfg.RetryPause)
		if err != nil {
			return x, left, err
		}
	}
}

// declined reports whether a comparison lacks a replica for a reason that soon passes.
func (x *comparison) declined() bool {
	for _, err := range x.failures {
		if !errors.Is(err, errDown) {
			return true
		}
	}
	return x.region.Joint()
}

// checkKeep withdraws the verdict of an operator that cannot be carried out, and says why.
func (s *service) checkKeep(ctx context.Context, x *comparison, result *integritypb.RegionResult) {
	name := s.checker.nameOf(x.keep)
	switch {
	case x.got[x.keep] == nil:
		result.Detail = fmt.Sprintf("not repaired, because %s has no replica that gave a hash", name)
	case !x.rebuildsRight(s.leader(ctx, &x.region)):
		result.Detail = fmt.Sprintf("not repaired, because copies come from the leader; first run: braid region transfer %d %s", x.region.ID, name)
	default:
		return
	}
	x.outliers = nil
	for _, r := range result.Replicas {
		r.Outlier = false
	}
}

func (s *service) result(x *comparison) *integritypb.RegionResult {
	d := &x.region
	result := &integritypb.RegionResult{
		Id: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End, Revision: int64(x.point.Rev), LeasesCompared: x.records, Detail: x.skipped,
	}
	for _, p := range d.Peers {
		r := &integritypb.ReplicaResult{
			Store: uint64(p.Store), Name: s.checker.nameOf(p.Store), Hash: x.got.abbreviate(p.Store), Outlier: slices.Contains(x.outliers, p.Store),
		}
		if err := x.failures[p.Store]; err != nil {
			r.Error = strings.ToValidUTF8(err.Error(), "?")
		}
		result.Replicas = append(result.Replicas, r)
	}
	switch {
	case x.differs:
		result.Result, result.Detail = integritypb.RegionResult_DIFFERENT, x.explain(s.checker.nameOf)
	case x.complete:
		result.Result = integritypb.RegionResult_MATCH
	case x.skipped == "":
		result.Detail = fmt.Sprintf("%d of %d replicas gave a hash", len(x.got), len(d.Peers))
	}
	return result
}
