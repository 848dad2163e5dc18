// Package promote is the operator's side of a cut-over: it drives a member through the steps, switches the clients, and
// decides after a failure whether they may be switched back. See docs/design/following.md.
package promote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/base/failure"
	"braid/cmd/internal/rpc/standbypb"
)

// The defaults of FenceTimeout, for a command and for a person.
const fenceTimeout, fenceTimeoutManual = 30 * time.Second, 10 * time.Minute

// CallTimeout is the least time for a call in which a member waits for the source, or for an election.
const CallTimeout = time.Minute

// Call uses a connection on which the operator is logged in.
type Call = func(context.Context, standbypb.StandbyClient) error

// Promotion is one run of "braid standby promote".
type Promotion struct {
	DryRun, Yes, SingleGroup  bool
	SwitchCommand, SwitchBack string
	FenceTimeout              time.Duration

	// CallAt calls one of Endpoints, with no time limit. CallAny calls the first that responds.
	Endpoints []string
	CallAt    func(ctx context.Context, endpoint int, call Call) error
	CallAny   func(ctx context.Context, call Call) error
	// WithHint returns the message of a member's refusal, with advice.
	WithHint func(error) string

	Log          io.Writer
	ReadsYes     func(context.Context) bool
	ShowProgress func(out io.Writer, what string) (report func(done, total int64), finish func())

	attempt uint64
	// proceeded says that the source may be fenced, and switched that clients may be on the standby.
	proceeded, switched bool
	// decided says that the member was told to promote, and released that it has lifted the fence instead.
	decided  bool
	released atomic.Bool
}

// Run returns the last event, and whether this run fenced the source. If ctx ends, it aborts the cut-over.
func (p *Promotion) Run(ctx context.Context) (last *standbypb.CutOverEvent, fenced bool, err error) {
	if p.SwitchCommand != "" || p.Yes {
		p.FenceTimeout = cmp.Or(p.FenceTimeout, fenceTimeout)
	}
	p.FenceTimeout, p.attempt = cmp.Or(p.FenceTimeout, fenceTimeoutManual), max(rand.Uint64(), 1)
	if last, err = p.cutOver(ctx); err != nil && p.proceeded {
		last, err = p.giveUp(context.WithoutCancel(ctx), err)
	}
	return last, p.proceeded, err
}

// Say writes a line to Log.
func (p *Promotion) Say(format string, args ...any) {
	fmt.Fprintf(p.Log, format+"\n", args...)
}

// confirm asks for the word "yes".
func (p *Promotion) confirm(ctx context.Context, question string) error {
	fmt.Fprintf(p.Log, `%s Type "yes" to continue: `, question)
	switch {
	case p.ReadsYes(ctx):
		return nil
	case ctx.Err() != nil:
		p.Say("")
		return context.Cause(ctx)
	}
	return errors.New(`not confirmed: the answer must be "yes" (--yes skips the question)`)
}

// cutOver uses the first endpoint that responds. It returns the last event: ready for a dry run, or else promoted.
func (p *Promotion) cutOver(ctx context.Context) (*standbypb.CutOverEvent, error) {
	var errs []error
	again := p.proceeded
	for i, endpoint := range p.Endpoints {
		var event *standbypb.CutOverEvent
		err := p.CallAt(ctx, i, func(ctx context.Context, c standbypb.StandbyClient) (err error) {
			event, err = p.cutOverAt(ctx, c)
			return err
		})
		st, remote := status.FromError(err)
		if err == nil || !remote {
			return event, err
		}
		errs = append(errs, failure.CodeOf(err).Errorf("%s: %s", endpoint, p.WithHint(err)))
		if st.Code() == codes.Unimplemented {
			errs[len(errs)-1] = fmt.Errorf("%s is not a standby: --endpoints must name the new cluster, not its source", endpoint)
		}
		if p.proceeded != again || st.Code() != codes.Unavailable && st.Code() != codes.DeadlineExceeded && !errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
			break
		}
	}
	return nil, errors.Join(errs...)
}

func (p *Promotion) cutOverAt(ctx context.Context, c standbypb.StandbyClient) (*standbypb.CutOverEvent, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := c.CutOver(ctx)
	if err != nil {
		return nil, err
	}
	// After a failed Send, Recv returns the reason.
	_ = stream.Send(&standbypb.CutOverRequest{Start: &standbypb.CutOverRequest_Start{
		Attempt: p.attempt, SingleGroup: p.SingleGroup, FenceTimeoutMs: p.FenceTimeout.Milliseconds()}})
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
	progress, finish := p.ShowProgress(p.Log, "comparing keys")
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
				p.Say("%s", step)
			} else if event.Revision == 0 && event.Keys > 0 {
				progress(event.Keys, event.TotalKeys)
			}
			continue
		case standbypb.CutOverEvent_READY:
			finish()
			for _, warning := range event.Warnings {
				p.Say("WARNING: %s", warning)
			}
			p.Say("the standby and the source have the same %d %s at revision %d", event.Keys, english.PluralWord(int(event.Keys), "key", ""), event.Revision)
			if p.DryRun {
				return event, nil
			}
			if !p.Yes {
				err = p.confirm(ctx, "The source will refuse all writes from now on.")
			}
			if p.proceeded = err == nil; p.proceeded { // a member that hangs must not keep the source fenced
				watchdog := time.AfterFunc(p.FenceTimeout+CallTimeout, func() { cancel(errors.New("the member has stopped responding")) })
				defer watchdog.Stop()
			}
		case standbypb.CutOverEvent_FENCED:
			p.Say("the source is fenced at revision %d, and equal to the standby", event.Revision)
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

func (p *Promotion) switchClients(ctx context.Context) error {
	p.switched = true
	switch {
	case p.SwitchCommand != "":
		return p.shell(ctx, "--switch-command", p.SwitchCommand)
	case !p.Yes:
		return p.confirm(ctx, fmt.Sprintf("Writes are paused. Within %v, send the clients to the standby and close their connections to the source.", p.FenceTimeout))
	}
	return nil
}

// giveUp aborts the attempt through any member. That is also the only way to learn that it has promoted after all.
func (p *Promotion) giveUp(ctx context.Context, cause error) (*standbypb.CutOverEvent, error) {
	p.Say("aborting the cut-over")
	resp, err := p.Abort(ctx, &standbypb.AbortRequest{Attempt: p.attempt})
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
		p.Say("the promotion had already taken effect (%v)", cause)
		event, err := p.cutOver(ctx) // completes the conversion
		if err != nil {
			err = fmt.Errorf("the cluster is promoted, so leave the source fenced; repeat the command to check its mode: %w", err)
		}
		return event, err
	case resp.State.Attempt != 0 || resp.State.Forced:
		return nil, fmt.Errorf("%w\nanother command is promoting the standby, or has; the clients were not switched back", cause)
	case resp.DisarmError != "" && !p.released.Load():
		outcome = "the cut-over was aborted, but " + DisarmPending(resp)
	}
	if p.switched && p.SwitchBack == "" {
		outcome += "; switch any clients that use the standby back to it"
	} else if p.switched {
		limited, cancel := context.WithTimeout(ctx, max(p.FenceTimeout, fenceTimeout))
		defer cancel()
		if err := p.shell(limited, "--switch-back-command", p.SwitchBack); err != nil {
			outcome += fmt.Sprintf("; switch the clients back by hand: %v", err)
		} else if resp != nil {
			if _, err := p.Abort(ctx, &standbypb.AbortRequest{Attempt: p.attempt, SwitchedBack: true}); err != nil {
				outcome += fmt.Sprintf("; the clients are switched back, but the standby has not recorded that: %v", err)
			}
		}
	}
	return nil, fmt.Errorf("%w\n%s", cause, outcome)
}

// Abort ends an attempt through any member.
func (p *Promotion) Abort(ctx context.Context, req *standbypb.AbortRequest) (resp *standbypb.AbortResponse, err error) {
	err = p.CallAny(ctx, func(ctx context.Context, c standbypb.StandbyClient) (err error) {
		resp, err = c.Abort(ctx, req)
		return err
	})
	return resp, err
}

// DisarmPending explains a response with a DisarmError.
func DisarmPending(resp *standbypb.AbortResponse) string {
	return fmt.Sprintf("the source may still be fenced: %s; the standby keeps trying to disarm its alarm", resp.DisarmError)
}
