package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/rescue/online/onlinepb"
	"braid/pd/pdpb"
)

const (
	// stepInterval is the pause between two steps of an online recovery that has to wait.
	stepInterval = 250 * time.Millisecond
	// stuckMax is how long it waits for one and the same thing.
	stuckMax = 30 * time.Second

	recoverOffline = "stop all members and recover offline, with --data-dir"
)

// onlineRecovery is braid recover --lost.
type onlineRecovery struct {
	client      clientFlags
	lost        []string
	accept      lossFlag
	dryRun, yes bool

	names   storeNames
	request onlinepb.StepRequest
	report  recoveryReport
}

func (r *onlineRecovery) run(cmd *cobra.Command) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	cmd.SetContext(ctx)
	if err := r.resolveMembers(cmd); err != nil {
		return err
	}
	text := cmd.OutOrStdout()
	if r.client.output == "json" {
		text = cmd.ErrOrStderr()
	}
	r.report = newRecoveryReport(r.request.Lost, r.names, r.dryRun)
	err := r.recover(cmd, text)
	switch {
	case err == nil:
	case r.request.Commit:
		err = fmt.Errorf("%w\nthe recovery may be unfinished; repeat the command", err)
	default:
		err = fmt.Errorf("%w\nnothing was changed", err)
	}
	if r.client.output == "json" && (err == nil || len(r.report.Regions) > 0) {
		err = errors.Join(err, printJSON(cmd.OutOrStdout(), r.report))
	}
	return err
}

// resolveMembers needs no quorum, except for a login, so it can tell at once if the placement group has none.
func (r *onlineRecovery) resolveMembers(cmd *cobra.Command) error {
	pd, err := r.pdStatus(cmd)
	if err != nil {
		if r.client.user != "" && !strings.Contains(err.Error(), rpctypes.ErrAuthFailed.Error()) {
			err = fmt.Errorf("%w\na login needs the placement group's quorum; if that is lost, %s", err, recoverOffline)
		}
		return err
	}
	r.names = names(&adminpb.PDStatusResponse{Stores: slices.Concat(pd.Stores, pd.RemovedStores)})
	var unknown error
	for _, name := range r.lost {
		id, err := lostMember(cmd, pd, strings.TrimSpace(name))
		if unknown = errors.Join(unknown, err); err == nil && !slices.Contains(r.request.Lost, id) {
			r.request.Lost = append(r.request.Lost, id)
		}
	}
	_, err = r.checkQuorum(pd)
	return errors.Join(unknown, err)
}

// lostMember also finds a member that an interrupted run has removed, unless a present member has its name.
func lostMember(cmd *cobra.Command, pd *adminpb.PDStatusResponse, name string) (uint64, error) {
	named := func(s *adminpb.Store) bool {
		_, err := storeID(&adminpb.PDStatusResponse{Stores: []*adminpb.Store{s}}, name)
		return err == nil
	}
	id, err := storeID(pd, name)
	if slices.ContainsFunc(pd.Stores, named) {
		return id, err
	}
	if i := slices.IndexFunc(pd.RemovedStores, named); i >= 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "member %q has already been removed\n", name)
		return pd.RemovedStores[i].Id, nil
	}
	return 0, fmt.Errorf("%w\nif an earlier run removed it, this endpoint does not remember its name: leave it out; --lost= alone checks that the recovered regions have leaders", err)
}

func (r *onlineRecovery) pdStatus(cmd *cobra.Command) (pd *adminpb.PDStatusResponse, err error) {
	err = r.client.with(cmd, func(ctx context.Context, c adminpb.AdminClient) (err error) {
		pd, err = c.PDStatus(ctx, &adminpb.PDStatusRequest{})
		return err
	})
	return pd, err
}

// checkQuorum fails if the placement group has lost its quorum to the lost members. If it only lacks one now, the result
// says so.
func (r *onlineRecovery) checkQuorum(pd *adminpb.PDStatusResponse) (lacks string, err error) {
	voters, left, up := 0, 0, 0
	for _, s := range pd.Stores {
		if !s.PdVoter {
			continue
		}
		if voters++; !slices.Contains(r.request.Lost, s.Id) {
			left++
		}
		if s.Alive {
			up++
		}
	}
	switch {
	case voters == 0 || 2*up > voters:
		return "", nil
	case 2*left <= voters:
		return "", fmt.Errorf("only %d of the placement group's %d voters remain, and online recovery needs a majority; %s", left, voters, recoverOffline)
	}
	return fmt.Sprintf("only %d of the placement group's %d voters respond; start the others, or %s", up, voters, recoverOffline), nil
}

// explain says why a step failed. The first look may have come before the endpoint noticed that members are gone.
func (r *onlineRecovery) explain(cmd *cobra.Command, failure error) (reason string, err error) {
	if pd, statusErr := r.pdStatus(cmd); statusErr == nil {
		reason, err = r.checkQuorum(pd)
	}
	return cmp.Or(reason, failure.Error()), err
}

// recover asks again for each plan that loses more than the last one did.
func (r *onlineRecovery) recover(cmd *cobra.Command, text io.Writer) error {
	for {
		resp, err := r.nextPlan(cmd)
		switch {
		case err != nil:
			return err
		case resp.Committed:
			r.report.commit(resp, r.names)
			continue
		case len(resp.Regions)+len(resp.Remove) == 0:
			r.report.finish(r.request.Commit)
			r.report.printOutcome(text)
			return nil
		}
		r.report.propose(resp, r.names)
		if err := printRecoveryPlan(text, resp, r.names); err != nil {
			return err
		}
		if r.dryRun {
			if r.report.Loss {
				fmt.Fprintln(text, "This recovery needs --accept-loss.")
			}
			fmt.Fprintln(text, "Dry run: nothing was changed.")
			return nil
		}
		if err := r.confirm(cmd, text, resp); err != nil {
			return err
		}
		r.request.Commit, r.request.Accepted = true, resp.Regions
	}
}

func (r *onlineRecovery) confirm(cmd *cobra.Command, text io.Writer, plan *onlinepb.StepResponse) error {
	var refused []string
	for _, x := range plan.Regions {
		if x.Source != onlinepb.Source_SOURCE_COMPLETE && !r.accept.accepts(pdpb.RegionID(x.Id)) {
			refused = append(refused, fmt.Sprint(x.Id))
		}
	}
	if len(refused) > 0 {
		flag := "--accept-loss"
		if len(r.accept.regions) > 0 {
			flag = "those ids added to --accept-loss"
		}
		return fmt.Errorf("recovery would lose acknowledged writes of region(s) %s; bring a lost member back, or repeat the command with %s", strings.Join(refused, ", "), flag)
	}
	if r.yes {
		return nil
	}
	fmt.Fprint(text, "Type yes to recover: ")
	if !readsYes(cmd.Context(), cmd.InOrStdin()) {
		return errors.New("not confirmed (--yes skips the question)")
	}
	return nil
}

// nextPlan repeats the request until a response has a plan, which may be empty. It shows what it waits for.
func (r *onlineRecovery) nextPlan(cmd *cobra.Command) (*onlinepb.StepResponse, error) {
	firstSeen := map[string]time.Time{}
	for {
		var resp *onlinepb.StepResponse
		code := codes.Unavailable // unless a call is made
		err := r.client.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			resp, err = onlinepb.NewRecoveryClient(conn).Step(ctx, &r.request)
			if code = status.Code(err); err != nil && r.request.Commit {
				r.report.mayHaveCommitted = true
			}
			return err
		})
		reason := resp.GetWaiting()
		switch {
		case cmd.Context().Err() != nil:
			return nil, errors.New("interrupted")
		case err == nil && reason == "":
			return resp, nil
		case err != nil && code != codes.Unavailable && code != codes.DeadlineExceeded:
			return nil, err
		case err != nil:
			if reason, err = r.explain(cmd, err); err != nil {
				return nil, err
			}
		}
		if since, seen := firstSeen[reason]; !seen {
			firstSeen[reason] = time.Now()
			fmt.Fprintln(cmd.ErrOrStderr(), "waiting:", reason)
		} else if limit := stuckMax + time.Duration(resp.GetDelayMs())*time.Millisecond; time.Since(since) >= limit {
			return nil, fmt.Errorf("gave up after %v: %s", limit, reason)
		}
		if !sleep(cmd.Context(), stepInterval) {
			return nil, errors.New("interrupted")
		}
	}
}
