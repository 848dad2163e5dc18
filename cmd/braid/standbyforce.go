package main

import (
	"context"
	"fmt"
	"strings"

	"braid/cmd/internal/diagnose/doctor"
	"braid/cmd/internal/rescue/raise"
	"braid/cmd/internal/standby/standbypb"
)

// runForced promotes first and switches afterwards: there is no source to go back to.
func (p *promotion) runForced(ctx context.Context) error {
	call := func(dryRun bool) (resp *standbypb.ForceResponse, err error) {
		p.cmd.SetContext(ctx)
		err = p.withStandby(p.cmd, func(ctx context.Context, c standbypb.StandbyClient) (err error) {
			resp, err = c.Force(ctx, &standbypb.ForceRequest{DryRun: dryRun, SingleGroup: p.singleGroup})
			return err
		})
		return resp, err
	}
	p.say("checking that the source does not respond")
	plan, err := call(true)
	if err != nil {
		return err
	}
	before, resp := plan.Before, plan
	if !before.State.Forced {
		p.describeLoss(plan)
	}
	if !p.dryRun {
		if !p.yes && !before.State.Forced {
			if err := p.confirm(ctx, "Is the source stopped for good?"); err != nil {
				return err
			}
		}
		if resp, err = call(false); err != nil {
			return fmt.Errorf("%w\nthe promotion may have begun; repeat the command", err)
		}
		if resp.UnknownLeases != plan.UnknownLeases || before.State.Forced {
			p.describeLeases(resp)
		}
		if p.switchCommand != "" {
			if err := p.shell(ctx, "--switch-command", p.switchCommand); err != nil {
				return fmt.Errorf("the cluster is promoted, but the clients must be switched by hand: %w", err)
			}
		}
	}
	switch out := p.cmd.OutOrStdout(); {
	case p.output == "json":
		return printJSON(out, promotionJSON{Promoted: !p.dryRun, Forced: true, Revision: resp.Revision, LastSourceRevision: resp.Before.Revision,
			Leases: before.Leases, Mode: modeName(resp.MultiGroup), MissingRevisions: before.LagRevisions(), LagSeconds: before.LagSeconds,
			UnknownLeases: resp.UnknownLeases, UnknownLeaseIDs: leaseIDs(resp.UnknownLeaseIds), AssumedTTL: resp.AssumedTtl, UsersOutdated: before.UsersOutdated})
	case p.dryRun:
		_, err = fmt.Fprintln(out, "the standby can be promoted by force; nothing was changed")
	default:
		_, err = fmt.Fprintf(out, "promoted by force with the source's revisions through %d; raised and compacted to revision %d, in %s mode\nNever start the source again.\n",
			resp.Before.Revision, resp.Revision, modeName(resp.MultiGroup))
	}
	return err
}

func (p *promotion) describeLoss(plan *standbypb.ForceResponse) {
	r := plan.Before
	p.say("The source did not respond: %s", doctor.Printable(plan.SourceError))
	if members := int(r.State.SourceMembers); members > len(r.Source) && len(r.State.SourceUrls) == 0 {
		p.say("WARNING: it has %d members, and --standby-of names only %d. The others may still be serving.", members, len(r.Source))
	} else if members > len(r.Source) {
		p.say("WARNING: it has %d members, and --standby-of names only %d. The others were asked only at the URLs that they advertised, "+
			"and may still be serving.", members, len(r.Source))
	}
	if r.LagMeasured {
		p.say("The standby has the source's revisions through %d, and was last known to be current %s ago.", r.Revision, lagText(r))
	} else {
		p.say("The standby has the source's revisions through %d. When it was last current is unknown: it has not caught up since it started.", r.Revision)
	}
	if n := r.LagRevisions(); n > 0 {
		p.say("At least %d later revisions are missing.", n)
	}
	p.say("Any later writes are lost, and so may be recent changes of leases, users and roles.")
	if r.UsersOutdated {
		p.say("WARNING: the standby's users are outdated. Once promoted, it admits clients that the source refused, perhaps without authentication.")
	}
	p.describeLeases(plan)
	p.say("The revision will be raised to %d and compacted, so watchers must list again.", plan.Revision)
	p.say("Warning: %s, back the promoted cluster up and restore that with --bump-revision %d --mark-compacted.", raise.Unseen, raise.Step)
	p.say("The source cannot be fenced. If it is only unreachable, or starts again, there are two writable clusters.")
}

func (p *promotion) describeLeases(r *standbypb.ForceResponse) {
	switch ids := r.UnknownLeaseIds; {
	case r.AssumedTtl == 0: // release 0.3 does not list them
		p.say("A lease whose TTL the standby had not read yet gets 60 seconds.")
	case r.UnknownLeases > 0:
		p.say("WARNING: the TTL of %s is unknown. Each gets %d seconds, and then loses its keys unless it is renewed. The first are %s; -o json lists more.",
			doctor.Count(int(r.UnknownLeases), "lease"), r.AssumedTtl, strings.Join(leaseIDs(ids[:min(len(ids), 10)]), ", "))
	}
}

// leaseIDs spells ids as etcdctl does.
func leaseIDs(ids []int64) (list []string) {
	for _, id := range ids {
		list = append(list, fmt.Sprintf("%016x", id))
	}
	return list
}
