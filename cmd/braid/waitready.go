package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/failure"
)

func waitReadyCommand(f *clientFlags) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{Use: "wait-ready STORE", Short: "wait until a restarted store (name or id) serves clients", Args: exactArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			end, last := time.Now().Add(timeout), ""
			err := f.pollStores(cmd, names, func(p storePoll) (done bool, err error) {
				switch obstacle := whyNotServing(p); {
				case obstacle == "":
					return true, nil
				case time.Now().After(end):
					return false, failure.Unreachable.Errorf("%s is not ready after %v: %s; see its log", names[0], timeout, obstacle)
				case obstacle != last:
					last = obstacle
					fmt.Fprintf(cmd.ErrOrStderr(), "waiting for %s: %s\n", names[0], obstacle)
				}
				return false, nil
			})
			if err != nil {
				return err
			}
			return f.printOutcome(cmd, map[string]string{"ready": names[0]}, names[0]+" is ready\n")
		}}
	cmd.Flags().DurationVar(&timeout, "timeout", 10*time.Minute, "fail if the store is not ready after this time")
	return cmd
}

// whyNotServing returns why the named store does not count as ready, or "". The endpoint may be the store itself.
func whyNotServing(p storePoll) string {
	if p.unavailable != nil {
		return config.OneLine(p.unavailable)
	}
	for _, m := range p.survey.Members {
		if m.Id == p.ids[0] && m.Report.GetServing() {
			return ""
		} else if m.Id == p.ids[0] && m.Report != nil {
			return "it is starting"
		}
	}
	return "it does not respond"
}
