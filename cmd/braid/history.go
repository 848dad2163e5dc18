package main

import (
	"cmp"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"braid/cmd/internal/backup/history"
	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/server/diagnose/usageview"
)

func historyCommand() *cobra.Command {
	var o history.Options
	var d destinationFlags
	var client clientFlags
	c := &cobra.Command{Use: "history [REPOSITORY]", Short: "list the puts and deletions of some keys, from a running cluster or a continuous backup", Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Parse(cmd, len(args) == 1, usageview.ParsePrefix); err != nil {
				return usage(err)
			}
			o.JSON, o.Out, o.Log, o.Progress = client.output == "json", cmd.OutOrStdout(), cmd.ErrOrStderr(), showProgress
			if len(args) == 0 {
				return clusterHistory(cmd, &client, o)
			}
			source, err := d.open(args[0])
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
			defer stop()
			repo, err := openRepository(ctx, source)
			if err != nil {
				return err
			} else if repo == nil {
				return failure.NotFound.Errorf(`there is no repository of "braid backup --continuous" at %s`, args[0])
			}
			return explainKeys(history.FromRepository(ctx, repo, o))
		}}
	d.register(c)
	client.register(c)
	o.Register(c)
	return c
}

func clusterHistory(cmd *cobra.Command, client *clientFlags, o history.Options) error {
	if err := cmp.Or(client.environment(cmd.PersistentFlags()), client.identify(cmd)); err != nil {
		return err
	}
	cluster, err := client.openSource()
	if err != nil {
		return err
	}
	defer cluster.Close()
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := history.FromCluster(ctx, cluster, o); err != nil {
		return fmt.Errorf("%w%s", err, loginHint(err))
	}
	return nil
}
