package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/diagnose/stopcheck"
)

func waitReadyCommand(f *clientFlags) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{Use: "wait-ready STORE", Short: "wait until a restarted store (name or id) serves clients", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := f.environment(cmd.Flags()); err != nil {
				return err
			}
			if err := f.identify(cmd); err != nil {
				return err
			}
			for end, last := time.Now().Add(timeout), ""; ; {
				obstacle, err := checkServing(cmd.Context(), f, names)
				switch {
				case err != nil:
					return err
				case obstacle == "" && f.output == "json":
					return printJSON(cmd.OutOrStdout(), map[string]string{"ready": names[0]})
				case obstacle == "":
					_, err = fmt.Fprintln(cmd.OutOrStdout(), names[0], "is ready")
					return err
				case time.Now().After(end):
					return fmt.Errorf("%s is not ready after %v: %s; see its log", names[0], timeout, obstacle)
				case obstacle != last:
					last = obstacle
					fmt.Fprintf(cmd.ErrOrStderr(), "waiting for %s: %s\n", names[0], obstacle)
				}
				if err := task.Sleep(cmd.Context(), time.Second); err != nil {
					return err
				}
			}
		}}
	cmd.Flags().DurationVar(&timeout, "timeout", 10*time.Minute, "fail if the store is not ready after this time")
	return cmd
}

// checkServing returns why a store does not count as ready, or "". The endpoint may be the store itself.
func checkServing(ctx context.Context, f *clientFlags, names []string) (obstacle string, err error) {
	s, err := f.examineCluster(ctx, io.Discard)
	if _, passing := errors.AsType[unavailableError](err); passing {
		return config.OneLine(err), nil
	} else if err != nil {
		return "", err
	}
	ids, err := stopcheck.Resolve(s, names)
	if err != nil {
		return "", err
	}
	for _, m := range s.Members {
		if m.Id == ids[0] && m.Report.GetServing() {
			return "", nil
		} else if m.Id == ids[0] && m.Report != nil {
			return "it is starting", nil
		}
	}
	return "it does not respond", nil
}
