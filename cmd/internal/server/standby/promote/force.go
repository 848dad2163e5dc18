package promote

import (
	"context"
	"fmt"

	"braid/cmd/internal/rpc/standbypb"
)

// Force promotes first and switches afterwards: there is no source to go back to. It returns the status at its start.
func (p *Promotion) Force(ctx context.Context, describeLoss, describeLeases func(*standbypb.ForceResponse)) (*standbypb.StatusResponse, *standbypb.ForceResponse, error) {
	call := func(dryRun bool) (resp *standbypb.ForceResponse, err error) {
		err = p.CallAny(ctx, func(ctx context.Context, c standbypb.StandbyClient) (err error) {
			resp, err = c.Force(ctx, &standbypb.ForceRequest{DryRun: dryRun, SingleGroup: p.SingleGroup})
			return err
		})
		return resp, err
	}
	p.Say("checking that the source does not respond")
	plan, err := call(true)
	if err != nil {
		return nil, nil, err
	}
	repeated := plan.Before.State.Forced
	if !repeated {
		describeLoss(plan)
	}
	if p.DryRun {
		return plan.Before, plan, nil
	}
	if !p.Yes && !repeated {
		if err := p.confirm(ctx, "Is the source stopped for good?"); err != nil {
			return nil, nil, err
		}
	}
	resp, err := call(false)
	if err != nil {
		return nil, nil, fmt.Errorf("%w\nthe promotion may have begun; repeat the command", err)
	}
	if resp.UnknownLeases != plan.UnknownLeases || repeated {
		describeLeases(resp)
	}
	if p.SwitchCommand != "" {
		if err := p.shell(ctx, "--switch-command", p.SwitchCommand); err != nil {
			return nil, nil, fmt.Errorf("the cluster is promoted, but the clients must be switched by hand: %w", err)
		}
	}
	return plan.Before, resp, nil
}
