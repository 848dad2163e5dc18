// Package onlineclient is the operator's side of an online recovery: it repeats the step until nothing is left to do,
// and keeps track of what was replaced. See docs/design/online-recovery.md.
package onlineclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/cmd/internal/rpc/adminpb"
	"braid/internal/raftid"
)

const (
	// stepInterval is the pause between two steps of a recovery that has to wait.
	stepInterval = 250 * time.Millisecond
	// stuckMax is how long it waits for one and the same thing.
	stuckMax = 30 * time.Second

	recoverOffline = "stop all members and recover offline, with --data-dir"
)

// Recovery is one run of "braid recover --lost".
type Recovery struct {
	// Call uses the first endpoint that responds. LogsIn says that it authenticates first.
	Call   func(func(context.Context, *grpc.ClientConn) error) error
	LogsIn bool
	Lost   []uint64
	Log    io.Writer

	// Regions were replaced, or are in the last plan. Unheard is that plan's.
	Regions []*onlinepb.Region
	Unheard []uint64
	// CompactRevision is 0 without a loss, or if the response to the commit was lost.
	CompactRevision int64

	request   onlinepb.StepRequest
	committed int // of Regions; the others are only planned
	// mayHaveCommitted says that a request to carry out the planned regions got no response.
	mayHaveCommitted bool
}

// Status needs no quorum, except for a login, so it can tell at once if the placement group has none.
func (r *Recovery) Status() (pd *adminpb.PDStatusResponse, err error) {
	err = r.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		pd, err = adminpb.NewAdminClient(conn).PDStatus(ctx, &adminpb.PDStatusRequest{})
		return err
	})
	if err != nil && r.LogsIn && !errors.Is(err, rpctypes.ErrAuthFailed) {
		err = fmt.Errorf("%w\na login needs the placement group's quorum; if that is lost, %s", err, recoverOffline)
	}
	return pd, err
}

// CheckQuorum fails if the placement group has lost its quorum to the lost members. If it only lacks one now, the result
// says so. A node cannot report either in response to a step, which needs that quorum.
func (r *Recovery) CheckQuorum(pd *adminpb.PDStatusResponse) (lacks string, err error) {
	voters, left, up := 0, 0, 0
	for _, s := range pd.Stores {
		if !s.PdVoter {
			continue
		}
		if voters++; !slices.Contains(r.Lost, s.Id) {
			left++
		}
		if s.Alive {
			up++
		}
	}
	switch quorum := raftid.Quorum(voters); {
	case voters == 0 || up >= quorum:
		return "", nil
	case left < quorum:
		return "", fmt.Errorf("only %d of the placement group's %d voters remain, and online recovery needs a majority; %s", left, voters, recoverOffline)
	}
	return fmt.Sprintf("only %d of the placement group's %d voters respond; start the others, or %s", up, voters, recoverOffline), nil
}

// Run shows each plan to review, and carries it out if that returns true. It asks again for a plan that loses more than
// the last one did. recovered says that it has changed the cluster, and that every region has a leader.
func (r *Recovery) Run(ctx context.Context, review func(plan *onlinepb.StepResponse) (bool, error)) (recovered bool, err error) {
	r.request.Lost = r.Lost
	for proceed := true; proceed && err == nil; {
		var resp *onlinepb.StepResponse
		switch resp, err = r.nextPlan(ctx); {
		case err != nil:
		case resp.Committed:
			r.propose(resp)
			r.committed, r.CompactRevision = len(r.Regions), max(r.CompactRevision, resp.CompactRevision)
		case len(resp.Regions)+len(resp.Remove) == 0:
			return r.request.Commit, nil // a confirmed plan stays in Regions: the response to its commit may have been lost
		default:
			r.propose(resp)
			if proceed, err = review(resp); proceed && err == nil {
				r.request.Commit, r.request.Accepted = true, resp.Regions
			}
		}
	}
	if err != nil && r.request.Commit {
		return false, fmt.Errorf("%w\nthe recovery may be unfinished; repeat the command", err)
	} else if err != nil {
		return false, fmt.Errorf("%w\nnothing was changed", err)
	}
	return false, nil
}

// propose replaces the regions that are only planned.
func (r *Recovery) propose(plan *onlinepb.StepResponse) {
	// After a request without a response, the planned regions that are gone have been replaced.
	replaced := slices.DeleteFunc(slices.Clone(r.Regions[r.committed:]), func(old *onlinepb.Region) bool {
		return !r.mayHaveCommitted || slices.ContainsFunc(plan.Regions, func(x *onlinepb.Region) bool { return x.Id == old.Id })
	})
	r.Regions, r.Unheard = slices.Concat(r.Regions[:r.committed], replaced, plan.Regions), plan.Unheard
	r.committed, r.mayHaveCommitted = r.committed+len(replaced), false
}

// Loses reports whether the recovery of a region loses acknowledged writes. An unknown source counts as a loss.
func Loses(r *onlinepb.Region) bool { return r.Source != onlinepb.Source_SOURCE_COMPLETE }

// nextPlan repeats the request until a response has a plan, which may be empty. It shows what it waits for.
func (r *Recovery) nextPlan(ctx context.Context) (*onlinepb.StepResponse, error) {
	firstSeen := map[string]time.Time{}
	for {
		var resp *onlinepb.StepResponse
		code := codes.Unavailable // unless a call is made
		err := r.Call(func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			resp, err = onlinepb.NewRecoveryClient(conn).Step(ctx, &r.request)
			if code = status.Code(err); err != nil && r.request.Commit {
				r.mayHaveCommitted = true
			}
			return err
		})
		reason := resp.GetWaiting()
		switch {
		case ctx.Err() != nil:
			return nil, errors.New("interrupted")
		case err == nil && reason == "":
			return resp, nil
		case err != nil && code != codes.Unavailable && code != codes.DeadlineExceeded:
			return nil, err
		case err != nil:
			if reason, err = r.explain(err); err != nil {
				return nil, err
			}
		}
		if since, seen := firstSeen[reason]; !seen {
			firstSeen[reason] = time.Now()
			fmt.Fprintln(r.Log, "waiting:", reason)
		} else if limit := stuckMax + time.Duration(resp.GetDelayMs())*time.Millisecond; time.Since(since) >= limit {
			return nil, fmt.Errorf("gave up after %v: %s", limit, reason)
		}
		if task.Sleep(ctx, stepInterval) != nil {
			return nil, errors.New("interrupted")
		}
	}
}

// explain says why a step failed. The first status may have come before the endpoint noticed that members are gone.
func (r *Recovery) explain(failure error) (reason string, err error) {
	if pd, statusErr := r.Status(); statusErr == nil {
		reason, err = r.CheckQuorum(pd)
	}
	return cmp.Or(reason, failure.Error()), err
}
