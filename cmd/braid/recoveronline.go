package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/recovery/online/onlineclient"
	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/cmd/internal/rpc/adminpb"
	"braid/pd/pdpb"
)

// onlineRecovery is braid recover --lost.
type onlineRecovery struct {
	client      clientFlags
	lost        []string
	accept      lossFlag
	dryRun, yes bool
}

func (r *onlineRecovery) run(cmd *cobra.Command) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	cmd.SetContext(ctx)
	if err := r.client.environment(cmd.Flags()); err != nil {
		return err
	}
	run := &onlineclient.Recovery{Log: cmd.ErrOrStderr(), LogsIn: r.client.user != "",
		Call: func(call func(context.Context, *grpc.ClientConn) error) error { return r.client.withConn(cmd, call) }}
	n, err := r.resolveMembers(cmd, run)
	if err != nil {
		return err
	}
	text, reviewed := cmd.OutOrStdout(), false
	if r.client.output == "json" {
		text = cmd.ErrOrStderr()
	}
	recovered, err := run.Run(ctx, func(plan *onlinepb.StepResponse) (bool, error) {
		if err := printRecoveryPlan(text, plan, n); err != nil {
			return false, err
		}
		if reviewed = true; !r.dryRun {
			return true, r.confirm(cmd, text, plan)
		}
		if slices.ContainsFunc(plan.Regions, onlineclient.Loses) {
			fmt.Fprintln(text, "This recovery needs --accept-loss.")
		}
		fmt.Fprintln(text, "Dry run: nothing was changed.")
		return false, nil
	})
	report := newRecoveryReport(run, n, r.dryRun, recovered)
	if recovered || err == nil && !reviewed {
		report.printOutcome(text)
	}
	if r.client.output == "json" && (err == nil || len(report.Regions) > 0) {
		err = errors.Join(err, printJSON(cmd.OutOrStdout(), report))
	}
	return err
}

func (r *onlineRecovery) resolveMembers(cmd *cobra.Command, run *onlineclient.Recovery) (storeNames, error) {
	pd, err := run.Status()
	if err != nil {
		return nil, err
	}
	var unknown error
	for _, name := range r.lost {
		id, err := lostMember(cmd, pd, strings.TrimSpace(name))
		if unknown = errors.Join(unknown, err); err == nil && !slices.Contains(run.Lost, id) {
			run.Lost = append(run.Lost, id)
		}
	}
	_, err = run.CheckQuorum(pd)
	return names(&adminpb.PDStatusResponse{Stores: slices.Concat(pd.Stores, pd.RemovedStores)}), errors.Join(unknown, err)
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

func (r *onlineRecovery) confirm(cmd *cobra.Command, text io.Writer, plan *onlinepb.StepResponse) error {
	var refused []string
	for _, x := range plan.Regions {
		if onlineclient.Loses(x) && !r.accept.accepts(pdpb.RegionID(x.Id)) {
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
