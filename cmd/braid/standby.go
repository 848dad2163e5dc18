package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/standby/promote"
)

func standbyCommand() *cobra.Command {
	var f clientFlags
	var switchedBack bool
	status := &cobra.Command{Use: "status", Short: "show the standby's phase and how far it lags behind its source", Args: exactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error {
				resp, err := standbypb.NewStandbyClient(conn).Status(ctx, &standbypb.StatusRequest{})
				if err != nil {
					return err
				}
				return printStandby(cmd.OutOrStdout(), f.output, resp)
			})
		}}
	abort := &cobra.Command{Use: "abort", Short: "end a cut-over that has not promoted, and let the source serve again", Args: exactArgs(0),
		Long: `End the running cut-over, and then disarm its alarm on the source. Other alarms stay. Clients that were switched
to the standby must be switched back. Without this command, the standby does the same when --fence-timeout has passed.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			p := promote.Promotion{CallAny: f.standbyCaller(cmd)}
			resp, err := p.Abort(cmd.Context(), &standbypb.AbortRequest{SwitchedBack: switchedBack})
			switch {
			case err != nil:
				return err
			case resp.State.Writable() || resp.State.Forced:
				return errors.New("the cluster is promoted, which cannot be undone; leave the source fenced")
			case resp.DisarmError != "":
				return fmt.Errorf("no cut-over is running, but %s", promote.DisarmPending(resp))
			}
			result := struct {
				Phase           string `json:"phase"`
				Aborted         bool   `json:"aborted"`
				ClientsSwitched bool   `json:"clientsSwitched,omitempty"`
			}{resp.State.Phase.Name(), resp.Aborted, resp.State.ClientsSwitched}
			line := "no cut-over is running, and the source has no alarm of this standby"
			if resp.Aborted {
				line = "aborted the cut-over, and the source accepts writes again"
			}
			if resp.State.ClientsSwitched {
				line += "; " + switchBackAdvice
			}
			return f.printOutcome(cmd, result, line+"\n")
		}}
	abort.Flags().BoolVar(&switchedBack, "switched-back", false, "record that the clients use the source again, so that the status stops asking for it")
	cmd := group("standby", "watch and promote a cluster that was started with --standby-of", status, promoteCommand(&f), abort)
	f.register(cmd)
	return cmd
}

// standbyCaller is withConn for calls in which a member waits for the source, or for an election.
func (f *clientFlags) standbyCaller(cmd *cobra.Command) func(context.Context, promote.Call) error {
	return func(ctx context.Context, call promote.Call) error {
		if err := cmp.Or(f.environment(cmd.Flags()), f.identify(cmd)); err != nil {
			return err
		}
		patient := *f
		patient.dialTimeout, patient.timeout = cmp.Or(f.dialTimeout, f.timeout/3), max(f.timeout, promote.CallTimeout)
		cmd.SetContext(ctx)
		return patient.withConn(cmd, func(ctx context.Context, conn *grpc.ClientConn) error {
			return call(ctx, standbypb.NewStandbyClient(conn))
		})
	}
}

const switchBackAdvice = `switch any clients that use the standby back to the source: run the --switch-back-command of "braid standby promote", ` +
	`and then "braid standby abort --switched-back"`

// nextSteps says what the operator has to do, also after a command that was killed.
func nextSteps(r *standbypb.StatusResponse) (steps []string) {
	switch s := r.State; {
	case s.Forced:
		return []string{"if any client still uses the source, run the --switch-command; never start the source again"}
	case s.Writable():
		return []string{"if any client still uses the source, run the --switch-command; stop the source for good, and never disarm its alarm"}
	case s.Phase == standbypb.Phase_CUTOVER:
		return []string{`if "braid standby promote" is no longer running, run "braid standby abort", and then its --switch-back-command`}
	case s.ClientsSwitched:
		steps = append(steps, "a cut-over was aborted during its switch; "+switchBackAdvice)
	}
	if r.State.Phase == standbypb.Phase_FAILED {
		steps = append(steps, "start a new standby on empty data directories")
	}
	return steps
}

func printStandby(out io.Writer, format string, r *standbypb.StatusResponse) error {
	s := r.State
	if format == "json" {
		return printJSON(out, struct {
			Phase           string   `json:"phase"`
			Source          []string `json:"source"`
			SourceClusterID string   `json:"sourceClusterID"`
			Revision        int64    `json:"revision"`
			SourceRevision  int64    `json:"sourceRevision"`
			LagRevisions    int64    `json:"lagRevisions"`
			LagSeconds      float64  `json:"lagSeconds"`
			Leases          int64    `json:"leases"`
			UsersCurrent    bool     `json:"usersCurrent"`
			Problem         string   `json:"problem"`
			Step            string   `json:"step,omitempty"`
			DoneBytes       int64    `json:"doneBytes,omitempty"`
			TotalBytes      int64    `json:"totalBytes,omitempty"`
			LastRevision    int64    `json:"lastSourceRevision,omitempty"`
			Forced          bool     `json:"forced,omitempty"`
			UsersOutdated   bool     `json:"usersOutdated"`
			Next            []string `json:"next,omitempty"`
			SourceMembers   int32    `json:"sourceMembers,omitempty"`
		}{s.Phase.Name(), append([]string{}, r.Source...), hexID(s.SourceCluster), r.Revision, r.SourceRevision, r.LagRevisions(), r.LagSeconds, r.Leases, r.UsersCurrent, r.Problem,
			r.Step, r.DoneBytes, r.TotalBytes, s.LastRevision, s.Forced, r.UsersOutdated, nextSteps(r), s.SourceMembers})
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%s:\t%s\n", name, doctor.Printable(fmt.Sprintf(format, args...)))
	}
	switch {
	case s.Writable() && s.Forced:
		row("phase", "promoted by force, with the source's revisions through %d", s.LastRevision)
	case s.Writable():
		row("phase", "promoted at revision %d", s.LastRevision)
	case s.Phase == standbypb.Phase_CUTOVER:
		row("phase", "cutover; the source is fenced by the alarm of member %x", s.Attempt)
	case r.TotalBytes > 0:
		row("phase", "%s the snapshot, %s of %s", r.Step, humanize.IBytes(uint64(r.DoneBytes)), humanize.IBytes(uint64(r.TotalBytes)))
	default:
		row("phase", "%s", s.Phase.Name())
	}
	finish := func() error {
		for _, step := range nextSteps(r) {
			row("next", "%s", step)
		}
		return w.Flush()
	}
	if s.Writable() {
		return finish()
	}
	row("source", "%s", strings.Join(r.Source, ","))
	row("revision", "%d", r.Revision)
	if r.SourceRevision > 0 {
		row("source revision", "%d", r.SourceRevision)
	}
	if s.Complete() && !r.LagMeasured && r.LagRevisions() == 0 {
		row("lag", "unknown")
	} else if s.Complete() {
		row("lag", "%s, %s", lagText(r), doctor.Count(int(r.LagRevisions()), "revision"))
	}
	if s.Complete() && s.Follows() {
		row("leases", "%d", r.Leases)
	}
	if r.UsersOutdated {
		row("users", "outdated or unknown; members without --standby-accept-outdated-users refuse all clients")
	} else if s.Complete() {
		row("users", "%s", map[bool]string{true: "current", false: "not confirmed"}[r.UsersCurrent])
	}
	if r.Problem != "" {
		row("problem", "%s", r.Problem)
	}
	return finish()
}

func lagText(r *standbypb.StatusResponse) string {
	if !r.LagMeasured {
		return "an unknown time"
	}
	return time.Duration(r.LagSeconds * float64(time.Second)).Round(100 * time.Millisecond).String()
}
