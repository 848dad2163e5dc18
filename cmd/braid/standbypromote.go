package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/standby/promote"
	"braid/pd/pdpb"
)

const startAnew = "a new migration needs empty data directories"

// promotion adds the flags and the output to a promote.Promotion.
type promotion struct {
	promote.Promotion
	*clientFlags
	force bool
}

func promoteCommand(f *clientFlags) *cobra.Command {
	p := &promotion{clientFlags: f}
	c := &cobra.Command{Use: "promote", Short: "fence the source, switch the clients, and make the standby writable", Args: exactArgs(0),
		Long: `Make the standby the cluster that clients use. The command

  1. compares all keys with the source, while that still serves;
  2. fences the source with a CORRUPT alarm, which stops its writes and lease expiry;
  3. compares the remaining changes, the leases and the users;
  4. runs --switch-command, or waits for you to switch the clients;
  5. checks the fence, and promotes. Every lease starts again with its full TTL.

Step 4 must send clients to the standby and close their connections to the source, which still serves stale reads.
It must leave the source running. With --yes and no --switch-command, the clients must be stopped or switched already.

If a step fails, the cut-over is aborted and the source serves again. It is safe to repeat the command.`,
		RunE: func(cmd *cobra.Command, _ []string) error { return p.run(cmd) }}
	fs := c.Flags()
	fs.BoolVar(&p.DryRun, "dry-run", false, "compare and report, but change nothing")
	fs.BoolVar(&p.Yes, "yes", false, "do not ask for confirmation")
	fs.StringVar(&p.SwitchCommand, "switch-command", "", "shell command that moves the clients from the source to the standby")
	fs.StringVar(&p.SwitchBack, "switch-back-command", "", "shell command that moves them back, if the cut-over is aborted after the switch began")
	fs.DurationVar(&p.FenceTimeout, "fence-timeout", 0, "abort if the source has been fenced this long (default 30s, or 10m for a switch by hand)")
	fs.BoolVar(&p.SingleGroup, "single-group", false, "stay in single-group mode, as when the members were started with this flag")
	fs.BoolVar(&p.force, "force", false, "promote although the source is gone; its newest writes may be missing, and clients must list again")
	return c
}

func (p *promotion) run(cmd *cobra.Command) error {
	if p.FenceTimeout < 0 || p.FenceTimeout > 24*time.Hour || p.FenceTimeout > 0 && p.FenceTimeout < time.Millisecond {
		return &config.UsageError{Msg: "--fence-timeout must be between 1ms and 24h"}
	}
	if err := cmp.Or(p.environment(cmd.Flags()), p.identify(cmd)); err != nil {
		return err
	}
	answers := bufio.NewReader(cmd.InOrStdin())
	p.Endpoints, p.CallAt, p.CallAny, p.WithHint = p.endpoints, p.callAt, p.standbyCaller(cmd), withLoginHint
	p.Log, p.ShowProgress, p.ReadsYes = cmd.ErrOrStderr(), showProgress, func(ctx context.Context) bool { return readsYes(ctx, answers) }
	if err := p.CheckCommands(); err != nil {
		return err
	}
	// Only this process can switch the clients back, so it outlives its output and any number of signals: a closed
	// terminal sends two. SIGPIPE is caught, because the commands would inherit an ignored one.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()
	if p.force {
		return p.runForced(ctx, cmd.OutOrStdout())
	}
	result, proceeded, err := p.Run(ctx)
	if err != nil {
		return err
	}
	if p.DryRun && result.Kind == standbypb.CutOverEvent_PROMOTED {
		return fmt.Errorf("the cluster was already promoted, at revision %d; %s", result.Revision, startAnew)
	}
	return p.print(cmd.OutOrStdout(), result, proceeded)
}

func (p *promotion) callAt(ctx context.Context, endpoint int, call promote.Call) error {
	ctx, conn, err := p.connect(ctx, p.endpoints[endpoint], cmp.Or(p.dialTimeoutAt(endpoint), p.timeout))
	if err != nil {
		return err
	}
	defer conn.Close()
	return call(ctx, standbypb.NewStandbyClient(conn))
}

// promotionJSON is the result of all kinds of promotion.
type promotionJSON struct {
	Promoted           bool    `json:"promoted"`
	Forced             bool    `json:"forced"`
	Revision           int64   `json:"revision"`
	LastSourceRevision int64   `json:"lastSourceRevision"`
	Keys               int64   `json:"keys"`
	Leases             int64   `json:"leases"`
	FencedSeconds      float64 `json:"fencedSeconds"`
	Mode               string  `json:"mode"`
	// What a forced promotion may have lost.
	MissingRevisions int64   `json:"missingRevisions,omitempty"`
	LagSeconds       float64 `json:"lagSeconds,omitempty"`
	// The leases whose TTL was never read, with their ids in hexadecimal, and the TTL that they got.
	UnknownLeases   int64    `json:"unknownLeases,omitempty"`
	UnknownLeaseIDs []string `json:"unknownLeaseIDs,omitempty"`
	AssumedTTL      int64    `json:"assumedTTL,omitempty"`
	UsersOutdated   bool     `json:"usersOutdated,omitempty"`
}

func modeName(multiGroup bool) string {
	if multiGroup {
		return pdpb.MultiGroup.String()
	}
	return pdpb.SingleGroup.String()
}

func (p *promotion) print(out io.Writer, e *standbypb.CutOverEvent, proceeded bool) (err error) {
	promoted, fenced := e.Kind == standbypb.CutOverEvent_PROMOTED, time.Duration(e.FencedMs)*time.Millisecond
	switch {
	case p.output == "json":
		return printJSON(out, promotionJSON{Promoted: promoted, Revision: e.Revision, LastSourceRevision: e.Revision, Keys: e.Keys, Leases: e.Leases,
			FencedSeconds: fenced.Seconds(), Mode: modeName(e.MultiGroup)})
	case !promoted:
		_, err = fmt.Fprintln(out, "the standby can be promoted; nothing was changed")
	case !proceeded:
		_, err = fmt.Fprintf(out, "the cluster was already promoted, at revision %d, and is in %s mode\nNothing was compared, and no clients were switched; %s.\n",
			e.Revision, modeName(e.MultiGroup), startAnew)
	default:
		_, err = fmt.Fprintf(out, "promoted at revision %d, in %s mode", e.Revision, modeName(e.MultiGroup))
		if fenced > 0 {
			fmt.Fprintf(out, "; writes paused for %v", fenced)
		}
		if p.Yes && p.SwitchCommand == "" {
			fmt.Fprint(out, "\nSwitch the clients now: those that are connected to the source get stale reads.")
		}
		fmt.Fprintln(out, "\nStop the source for good. Until then, do not disarm its CORRUPT alarm.")
	}
	return err
}
