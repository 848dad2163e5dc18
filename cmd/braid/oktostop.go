package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/diagnose/stopcheck"
)

const (
	exitNotNow exitStatus = 3
	exitNever  exitStatus = 4
)

func okToStopCommand(f *clientFlags) *cobra.Command {
	var wait bool
	var zones []string
	cmd := &cobra.Command{Use: "ok-to-stop [STORE...]", Short: "check that stopping some stores (names or ids) or a zone costs no group its quorum",
		Long: `Ask every member for the state of its replicas, which takes two seconds, and name each group that
would have no quorum without the given stores. A voter counts only if it responds and has caught up.
Both ends of a running move are considered. The command changes and reserves nothing.

Exit status: 0 yes, 1 an error, such as an unknown name, 2 usage error, 3 not now, 4 waiting cannot help.`,
		RunE: func(cmd *cobra.Command, names []string) error {
			if len(names)+len(zones) == 0 {
				return &config.UsageError{Msg: "name a store or a --zone; usage: " + cmd.UseLine()}
			}
			v, err := checkStop(cmd, f, names, zones, wait)
			if err == nil {
				err = f.printOutcome(cmd, v, v.Text())
			}
			switch {
			case err != nil || v.OK:
				return err
			case v.Hopeless:
				return exitNever
			}
			return exitNotNow
		}}
	cmd.Flags().BoolVar(&wait, "wait", false, "repeat until the answer is yes, or until waiting cannot help")
	cmd.Flags().StringArrayVar(&zones, "zone", nil, "also stop every store of this zone; may be repeated")
	return cmd
}

// checkStop returns the first verdict, or with wait the first final one.
func checkStop(cmd *cobra.Command, f *clientFlags, names, zones []string, wait bool) (v stopcheck.Verdict, err error) {
	err = f.pollStores(cmd, names, func(p storePoll) (done bool, err error) {
		if p.unavailable != nil {
			if !wait {
				return false, p.unavailable
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "waiting: %s\n", config.OneLine(p.unavailable))
			return false, nil
		}
		inZones, err := stopcheck.ResolveZones(p.survey, zones)
		if err != nil {
			return false, err
		}
		v = stopcheck.Check(p.survey, append(p.ids, inZones...))
		if v.OK || v.Hopeless || !wait {
			return true, nil
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "waiting: %s\n", v.Summary())
		return false, nil
	})
	return v, err
}
