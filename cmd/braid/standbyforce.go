package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"braid/cmd/internal/recovery"
	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor"
)

func (p *promotion) runForced(ctx context.Context, out io.Writer) error {
	before, resp, err := p.Force(ctx, p.describeLoss, p.describeLeases)
	switch {
	case err != nil:
	case p.output == "json":
		return printJSON(out, promotionJSON{Promoted: !p.DryRun, Forced: true, Revision: resp.Revision, LastSourceRevision: resp.Before.Revision,
			Leases: before.Leases, Mode: modeName(resp.MultiGroup), MissingRevisions: before.LagRevisions(), LagSeconds: before.LagSeconds,
			UnknownLeases: resp.UnknownLeases, UnknownLeaseIDs: leaseIDs(resp.UnknownLeaseIds), AssumedTTL: resp.AssumedTtl, UsersOutdated: before.UsersOutdated})
	case p.DryRun:
		_, err = fmt.Fprintln(out, "the standby can be promoted by force; nothing was changed")
	default:
		_, err = fmt.Fprintf(out, "promoted by force with the source's revisions through %d; raised and compacted to revision %d, in %s mode\nNever start the source again.\n",
			resp.Before.Revision, resp.Revision, modeName(resp.MultiGroup))
	}
	return err
}

func (p *promotion) describeLoss(plan *standbypb.ForceResponse) {
	r := plan.Before
	p.Say("The source did not respond: %s", doctor.Printable(plan.SourceError))
	if members := int(r.State.SourceMembers); members > len(r.Source) && len(r.State.SourceUrls) == 0 {
		p.Say("WARNING: it has %d members, and --standby-of names only %d. The others may still be serving.", members, len(r.Source))
	} else if members > len(r.Source) {
		p.Say("WARNING: it has %d members, and --standby-of names only %d. The others were asked only at the URLs that they advertised, "+
			"and may still be serving.", members, len(r.Source))
	}
	if r.LagMeasured {
		p.Say("The standby has the source's revisions through %d, and was last known to be current %s ago.", r.Revision, lagText(r))
	} else {
		p.Say("The standby has the source's revisions through %d. When it was last current is unknown: it has not caught up since it started.", r.Revision)
	}
	if n := r.LagRevisions(); n > 0 {
		p.Say("At least %d later revisions are missing.", n)
	}
	p.Say("Any later writes are lost, and so may be recent changes of leases, users and roles.")
	if r.UsersOutdated {
		p.Say("WARNING: the standby's users are outdated. Once promoted, it admits clients that the source refused, perhaps without authentication.")
	}
	p.describeLeases(plan)
	p.Say("The revision will be raised to at least %d and compacted, so watchers must list again.", plan.Revision)
	p.Say("%s", recovery.LeaseNotice)
	p.Say("The source cannot be fenced. If it is only unreachable, or starts again, there are two writable clusters.")
}

func (p *promotion) describeLeases(r *standbypb.ForceResponse) {
	if ids := r.UnknownLeaseIds; r.UnknownLeases > 0 {
		p.Say("WARNING: the TTL of %s is unknown. Each gets %d seconds, and then loses its keys. The first are %s; -o json lists more.",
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
