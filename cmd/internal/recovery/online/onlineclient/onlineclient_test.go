package onlineclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/cmd/internal/rpc/adminpb"
)

// voters returns a status in which store i+1 is an alive voter (u), a voter that is down (d), or an alive learner (l).
func voters(stores string) *adminpb.PDStatusResponse {
	pd := &adminpb.PDStatusResponse{}
	for i, s := range stores {
		pd.Stores = append(pd.Stores, &adminpb.Store{Id: uint64(i + 1), PdVoter: s != 'l', Alive: s != 'd'})
	}
	return pd
}

// step is the outcome of one call.
type step struct {
	resp *onlinepb.StepResponse
	err  error
}

// plan has a complete survivor for odd regions only.
func plan(regions ...uint64) step {
	resp := &onlinepb.StepResponse{}
	for _, id := range regions {
		resp.Regions = append(resp.Regions, &onlinepb.Region{Id: id, Source: onlinepb.Source_SOURCE_BEHIND - onlinepb.Source(id%2)})
	}
	return step{resp: resp}
}

func committed(compacted int64, regions ...uint64) step {
	s := plan(regions...)
	s.resp.Committed, s.resp.CompactRevision = true, compacted
	return s
}

func ids(regions []*onlinepb.Region) (list []uint64) {
	for _, r := range regions {
		list = append(list, r.Id)
	}
	return list
}

// scripted returns a recovery whose calls get the given outcomes, the last of them repeatedly. It never connects.
func scripted(t *testing.T, pd string, steps []step, calls *[]string) *Recovery {
	respond := func(_ context.Context, _ string, req, resp any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		r, ok := req.(*onlinepb.StepRequest)
		if !ok {
			proto.Merge(resp.(proto.Message), voters(pd))
			return nil
		}
		if !slices.Equal(r.Lost, []uint64{3}) {
			t.Errorf("the request names %v as lost", r.Lost)
		}
		call := "plan"
		if r.Commit {
			call = fmt.Sprint("commit", ids(r.Accepted))
		}
		*calls = append(*calls, call)
		next := steps[0]
		if len(steps) > 1 {
			steps = steps[1:]
		}
		if next.err == nil {
			proto.Merge(resp.(proto.Message), next.resp)
		}
		return next.err
	}
	conn, err := grpc.NewClient("passthrough:///unused", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUnaryInterceptor(respond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &Recovery{Lost: []uint64{3}, Log: &strings.Builder{}, Call: func(call func(context.Context, *grpc.ClientConn) error) error { return call(t.Context(), conn) }}
}

func TestRun(t *testing.T) {
	done, lost := plan(), step{err: status.Error(codes.DeadlineExceeded, "no response")}
	refused := step{err: status.Error(codes.FailedPrecondition, "refused")}
	waiting := step{resp: &onlinepb.StepResponse{Waiting: "an election", DelayMs: 5000}}
	for name, tc := range map[string]struct {
		pd      string
		steps   []step
		dryRun  bool
		decline uint64 // a plan with this region is not confirmed

		calls, err string // consecutive equal calls are listed once
		recovered  bool
		regions    []uint64
		compacted  int64
		took       time.Duration
	}{
		"nothing to do": {steps: []step{done}, calls: "plan"},
		"dry run":       {steps: []step{plan(1)}, dryRun: true, calls: "plan", regions: []uint64{1}},
		"declined":      {steps: []step{plan(2)}, decline: 2, calls: "plan", regions: []uint64{2}, err: "declined\nnothing was changed"},
		"recovered": {steps: []step{plan(1, 2), committed(9, 1, 2), waiting, done}, calls: "plan review commit[1 2]",
			recovered: true, regions: []uint64{1, 2}, compacted: 9, took: stepInterval},
		"a larger loss is reviewed again": {steps: []step{plan(1), plan(2), committed(9, 2), done}, calls: "plan review commit[1] review commit[2]",
			recovered: true, regions: []uint64{2}, compacted: 9},
		"a later plan is declined": {steps: []step{plan(1), committed(0, 1), plan(2)}, decline: 2, calls: "plan review commit[1]",
			regions: []uint64{1, 2}, err: "declined\nthe recovery may be unfinished"},
		"the commit's response is lost": {steps: []step{plan(2), lost, done}, calls: "plan review commit[2]",
			recovered: true, regions: []uint64{2}, took: stepInterval},
		"and another region needs recovery": {steps: []step{plan(2), lost, committed(0, 3), done}, calls: "plan review commit[2]",
			recovered: true, regions: []uint64{2, 3}, took: stepInterval},
		"the commit is lost": {steps: []step{plan(2), lost, committed(9, 2), done}, calls: "plan review commit[2]",
			recovered: true, regions: []uint64{2}, compacted: 9, took: stepInterval},
		"a refusal is final":          {steps: []step{refused, done}, calls: "plan", err: "refused\nnothing was changed"},
		"waits for the delay too":     {steps: []step{waiting}, calls: "plan", err: "gave up after 35s: an election", took: 35 * time.Second},
		"a voter may return":          {pd: "udd", steps: []step{lost}, calls: "plan", err: "gave up after 30s: only 1 of the placement group's 3 voters respond", took: stuckMax},
		"the quorum is lost for good": {pd: "lud", steps: []step{lost}, calls: "plan", err: "only 1 of the placement group's 2 voters remain"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls []string
				r, began := scripted(t, tc.pd, tc.steps, &calls), time.Now()
				recovered, err := r.Run(t.Context(), func(plan *onlinepb.StepResponse) (bool, error) {
					if slices.Contains(ids(plan.Regions), tc.decline) {
						return true, errors.New("declined")
					} else if !tc.dryRun {
						calls = append(calls, "review")
					}
					return !tc.dryRun, nil
				})
				if (err == nil) != (tc.err == "") || !strings.Contains(fmt.Sprint(err), tc.err) {
					t.Errorf("error %v, want %q", err, tc.err)
				}
				if got := strings.Join(slices.Compact(calls), " "); got != tc.calls || time.Since(began) != tc.took {
					t.Errorf("%q in %v, want %q in %v", got, time.Since(began), tc.calls, tc.took)
				}
				if recovered != tc.recovered || !slices.Equal(ids(r.Regions), tc.regions) || r.CompactRevision != tc.compacted {
					t.Errorf("recovered %t, regions %v, compacted at %d", recovered, ids(r.Regions), r.CompactRevision)
				}
				if log := fmt.Sprint(r.Log); strings.Count(log, "waiting:") > 1 {
					t.Errorf("a reason is repeated:\n%s", log)
				}
			})
		})
	}
}

func TestCheckQuorum(t *testing.T) {
	for _, tc := range []struct {
		stores      string
		lost        []uint64
		lacks, fail string
	}{
		{stores: ""},
		{stores: "uud", lost: []uint64{3}},
		{stores: "uud", lost: []uint64{2, 3}}, // the node refuses this, with the reason
		{stores: "uddll", lost: []uint64{3}, lacks: "only 1 of the placement group's 3 voters respond"},
		{stores: "uddll", lost: []uint64{2, 3}, fail: "only 1 of the placement group's 3 voters remain"},
		{stores: "uudd", lost: []uint64{3, 4}, fail: "only 2 of the placement group's 4 voters remain"},
	} {
		lacks, err := (&Recovery{Lost: tc.lost}).CheckQuorum(voters(tc.stores))
		if (lacks == "") != (tc.lacks == "") || !strings.Contains(lacks, tc.lacks) || (err == nil) != (tc.fail == "") || !strings.Contains(fmt.Sprint(err), tc.fail) {
			t.Errorf("%q without %v: %q, %v", tc.stores, tc.lost, lacks, err)
		}
	}
}

func TestOnlyAnUnexplainedLoginBlamesTheQuorum(t *testing.T) {
	for _, tc := range []struct {
		err           error
		logsIn, blame bool
	}{
		{context.DeadlineExceeded, true, true},
		{context.DeadlineExceeded, false, false},
		{fmt.Errorf("n1: %w", rpctypes.ErrAuthFailed), true, false},
		{fmt.Errorf("a proxy quotes %q", rpctypes.ErrAuthFailed), true, true},
	} {
		r := &Recovery{LogsIn: tc.logsIn, Call: func(func(context.Context, *grpc.ClientConn) error) error { return tc.err }}
		if _, err := r.Status(); !errors.Is(err, tc.err) || strings.Contains(err.Error(), recoverOffline) != tc.blame {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
