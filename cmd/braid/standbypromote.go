package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/config"
	"braid/cmd/internal/standby/standbypb"
	"braid/pd/pdpb"
)

// The defaults of --fence-timeout, for a command and for a person.
const fenceTimeout, fenceTimeoutManual = 30 * time.Second, 10 * time.Minute

const startAnew = "a new migration needs empty data directories"

// promotion is one run of "braid standby promote".
type promotion struct {
	*clientFlags
	dryRun, yes, force, singleGroup bool
	switchCommand, switchBack       string
	fenceTimeout                    time.Duration

	cmd     *cobra.Command
	answers *bufio.Reader
	attempt uint64
	// proceeded says that the source may be fenced, and switched that clients may be on the standby.
	proceeded, switched bool
	// decided says that the member was told to promote, and released that it has lifted the fence instead.
	decided  bool
	released atomic.Bool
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
	fs.BoolVar(&p.dryRun, "dry-run", false, "compare and report, but change nothing")
	fs.BoolVar(&p.yes, "yes", false, "do not ask for confirmation")
	fs.StringVar(&p.switchCommand, "switch-command", "", "shell command that moves the clients from the source to the standby")
	fs.StringVar(&p.switchBack, "switch-back-command", "", "shell command that moves them back, if the cut-over is aborted after the switch began")
	fs.DurationVar(&p.fenceTimeout, "fence-timeout", 0, "abort if the source has been fenced this long (default 30s, or 10m for a switch by hand)")
	fs.BoolVar(&p.singleGroup, "single-group", false, "stay in single-group mode, as when the members were started with this flag")
	fs.BoolVar(&p.force, "force", false, "promote although the source is gone; its newest writes may be missing, and clients must list again")
	return c
}

func (p *promotion) run(cmd *cobra.Command) error {
	if p.fenceTimeout < 0 || p.fenceTimeout > 24*time.Hour || p.fenceTimeout > 0 && p.fenceTimeout < time.Millisecond {
		return &config.UsageError{Msg: "--fence-timeout must be between 1ms and 24h"}
	}
	if p.switchCommand != "" || p.yes {
		p.fenceTimeout = cmp.Or(p.fenceTimeout, fenceTimeout)
	}
	p.fenceTimeout = cmp.Or(p.fenceTimeout, fenceTimeoutManual)
	if err := cmp.Or(p.environment(cmd.Flags()), p.identify(cmd)); err != nil {
		return err
	}
	p.cmd, p.answers, p.attempt = cmd, bufio.NewReader(cmd.InOrStdin()), max(rand.Uint64(), 1)
	if err := p.checkCommands(); err != nil {
		return err
	}
	// Only this process can switch the clients back, so it outlives its output and any number of signals: a closed
	// terminal sends two. SIGPIPE is caught, because the commands would inherit an ignored one.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()
	if p.force {
		return p.runForced(ctx)
	}
	result, err := p.cutOver(ctx)
	if err != nil && p.proceeded {
		result, err = p.giveUp(err)
	}
	if err != nil {
		return err
	}
	if p.dryRun && result.Kind == standbypb.CutOverEvent_PROMOTED {
		return fmt.Errorf("the cluster was already promoted, at revision %d; %s", result.Revision, startAnew)
	}
	return p.print(result)
}

func (p *promotion) say(format string, args ...any) {
	fmt.Fprintf(p.cmd.ErrOrStderr(), format+"\n", args...)
}

// confirm asks for the word "yes".
func (p *promotion) confirm(ctx context.Context, question string) error {
	fmt.Fprintf(p.cmd.ErrOrStderr(), `%s Type "yes" to continue: `, question)
	switch {
	case readsYes(ctx, p.answers):
		return nil
	case ctx.Err() != nil:
		p.say("")
		return context.Cause(ctx)
	}
	return errors.New(`not confirmed: the answer must be "yes" (--yes skips the question)`)
}

// cutOver uses the first endpoint that responds. It returns the last event: ready for a dry run, or else promoted.
func (p *promotion) cutOver(ctx context.Context) (*standbypb.CutOverEvent, error) {
	var errs []error
	again := p.proceeded
	for i, endpoint := range p.endpoints {
		event, err := p.cutOverAt(ctx, i)
		st, remote := status.FromError(err)
		if err == nil || !remote {
			return event, err
		}
		errs = append(errs, fmt.Errorf("%s: %s", endpoint, withLoginHint(st.Message())))
		if st.Code() == codes.Unimplemented {
			errs[len(errs)-1] = fmt.Errorf("%s is not a standby: --endpoints must name the new cluster, not its source", endpoint)
		}
		if p.proceeded != again || st.Code() != codes.Unavailable && st.Code() != codes.DeadlineExceeded && !errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
			break
		}
	}
	return nil, errors.Join(errs...)
}

func (p *promotion) cutOverAt(ctx context.Context, endpoint int) (*standbypb.CutOverEvent, error) {
	conn, err := p.dialWithin(p.endpoints[endpoint], cmp.Or(p.dialTimeoutAt(endpoint), p.timeout))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if ctx, err = p.authenticate(ctx, conn); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := standbypb.NewStandbyClient(conn).CutOver(ctx)
	if err != nil {
		return nil, err
	}
	// After a failed Send, Recv returns the reason.
	_ = stream.Send(&standbypb.CutOverRequest{Start: &standbypb.CutOverRequest_Start{
		Attempt: p.attempt, SingleGroup: p.singleGroup, FenceTimeoutMs: p.fenceTimeout.Milliseconds()}})
	events := make(chan *standbypb.CutOverEvent)
	go func() { // so that the end of the call interrupts a question or a command
		for ctx.Err() == nil {
			event, err := stream.Recv()
			if err != nil {
				cancel(err)
				return
			}
			if event.Kind == standbypb.CutOverEvent_RELEASED {
				p.released.Store(true)
				continue
			}
			select {
			case events <- event:
			case <-ctx.Done():
			}
		}
	}()
	progress, finish := showProgress(p.cmd.ErrOrStderr(), "comparing keys")
	defer finish()
	for step := ""; ; {
		var event *standbypb.CutOverEvent
		select {
		case event = <-events:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		switch event.Kind {
		case standbypb.CutOverEvent_PROGRESS:
			if event.Step != step {
				step = event.Step
				p.say("%s", step)
			} else if event.Revision == 0 && event.Keys > 0 {
				progress(event.Keys, event.TotalKeys)
			}
			continue
		case standbypb.CutOverEvent_READY:
			finish()
			for _, warning := range event.Warnings {
				p.say("WARNING: %s", warning)
			}
			if p.say("the standby and the source have the same %d keys at revision %d", event.Keys, event.Revision); p.dryRun {
				return event, nil
			}
			if !p.yes {
				err = p.confirm(ctx, "The source will refuse all writes from now on.")
			}
			if p.proceeded = err == nil; p.proceeded { // a member that hangs must not keep the source fenced
				watchdog := time.AfterFunc(p.fenceTimeout+standbyCallTimeout, func() { cancel(errors.New("the member has stopped responding")) })
				defer watchdog.Stop()
			}
		case standbypb.CutOverEvent_FENCED:
			p.say("the source is fenced at revision %d, and equal to the standby", event.Revision)
			err = p.switchClients(ctx)
			p.decided = err == nil
		default:
			return event, nil
		}
		if err != nil {
			return nil, err
		}
		_ = stream.Send(&standbypb.CutOverRequest{})
	}
}

func (p *promotion) switchClients(ctx context.Context) error {
	p.switched = true
	switch {
	case p.switchCommand != "":
		return p.shell(ctx, "--switch-command", p.switchCommand)
	case !p.yes:
		return p.confirm(ctx, fmt.Sprintf("Writes are paused. Within %v, send the clients to the standby and close their connections to the source.", p.fenceTimeout))
	}
	return nil
}

// giveUp aborts the attempt through any member. That is also the only way to learn that it has promoted after all.
func (p *promotion) giveUp(cause error) (*standbypb.CutOverEvent, error) {
	p.say("aborting the cut-over")
	resp, err := p.abortCutOver(p.cmd, &standbypb.AbortRequest{Attempt: p.attempt})
	outcome := "the cut-over was aborted, and the source accepts writes again"
	switch {
	case err != nil && p.released.Load():
		outcome = fmt.Sprintf("the source accepts writes again, but the standby has not recorded the abort: %v", err)
	case err != nil && !p.decided:
		outcome = fmt.Sprintf(`nothing was promoted, but the standby has not recorded the abort: %v; if "etcdctl alarm list" on the source `+
			"still shows member %d, disarm that alarm", err, p.attempt)
	case err != nil:
		return nil, fmt.Errorf("%w\nthe abort failed, so the source stays fenced and the outcome is unknown: %w\n"+
			`when the standby responds again, run "braid standby status"; do not disarm the source's alarm by hand before that`, cause, err)
	case resp.State.Writable() && resp.State.Attempt == p.attempt && !resp.State.Forced:
		p.say("the promotion had already taken effect (%v)", cause)
		event, err := p.cutOver(p.cmd.Context()) // completes the conversion
		if err != nil {
			err = fmt.Errorf("the cluster is promoted, so leave the source fenced; repeat the command to check its mode: %w", err)
		}
		return event, err
	case resp.State.Attempt != 0 || resp.State.Forced:
		return nil, fmt.Errorf("%w\nanother command is promoting the standby, or has; the clients were not switched back", cause)
	case resp.DisarmError != "" && !p.released.Load():
		outcome = "the cut-over was aborted, but " + disarmPending(resp)
	}
	if p.switched && p.switchBack == "" {
		outcome += "; switch any clients that use the standby back to it"
	} else if p.switched {
		ctx, cancel := context.WithTimeout(p.cmd.Context(), max(p.fenceTimeout, fenceTimeout))
		defer cancel()
		if err := p.shell(ctx, "--switch-back-command", p.switchBack); err != nil {
			outcome += fmt.Sprintf("; switch the clients back by hand: %v", err)
		} else if resp != nil {
			if _, err := p.abortCutOver(p.cmd, &standbypb.AbortRequest{Attempt: p.attempt, SwitchedBack: true}); err != nil {
				outcome += fmt.Sprintf("; the clients are switched back, but the standby has not recorded that: %v", err)
			}
		}
	}
	return nil, fmt.Errorf("%w\n%s", cause, outcome)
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

func (p *promotion) print(e *standbypb.CutOverEvent) (err error) {
	out, promoted, fenced := p.cmd.OutOrStdout(), e.Kind == standbypb.CutOverEvent_PROMOTED, time.Duration(e.FencedMs)*time.Millisecond
	switch {
	case p.output == "json":
		return printJSON(out, promotionJSON{Promoted: promoted, Revision: e.Revision, LastSourceRevision: e.Revision, Keys: e.Keys, Leases: e.Leases,
			FencedSeconds: fenced.Seconds(), Mode: modeName(e.MultiGroup)})
	case !promoted:
		_, err = fmt.Fprintln(out, "the standby can be promoted; nothing was changed")
	case !p.proceeded:
		_, err = fmt.Fprintf(out, "the cluster was already promoted, at revision %d, and is in %s mode\nNothing was compared, and no clients were switched; %s.\n",
			e.Revision, modeName(e.MultiGroup), startAnew)
	default:
		_, err = fmt.Fprintf(out, "promoted at revision %d, in %s mode", e.Revision, modeName(e.MultiGroup))
		if fenced > 0 {
			fmt.Fprintf(out, "; writes paused for %v", fenced)
		}
		if p.yes && p.switchCommand == "" {
			fmt.Fprint(out, "\nSwitch the clients now: those that are connected to the source get stale reads.")
		}
		fmt.Fprintln(out, "\nStop the source for good. Until then, do not disarm its CORRUPT alarm.")
	}
	return err
}
