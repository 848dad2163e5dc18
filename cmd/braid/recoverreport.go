package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"braid/cmd/internal/recovery"
	"braid/cmd/internal/recovery/online/onlineclient"
	"braid/cmd/internal/recovery/online/onlinepb"
	"braid/pd/pdpb"
)

// recoveryReport is the JSON output of an online recovery.
type recoveryReport struct {
	DryRun bool `json:"dryRun"`
	// Recovered says that the command changed the cluster and that every region has a leader.
	Recovered       bool              `json:"recovered"`
	LostMembers     []memberJSON      `json:"lostMembers"`
	Regions         []recoveredRegion `json:"regions"`
	Loss            bool              `json:"loss"`
	CompactRevision int64             `json:"compactRevision,omitempty"`
	// Warnings are the sentences that the text has about a loss.
	Warnings []string `json:"warnings,omitempty"`
}

type recoveredRegion struct {
	ID        uint64     `json:"id"`
	Start     []byte     `json:"startKey"`
	End       []byte     `json:"endKey"` // null: no upper bound
	Source    string     `json:"source"` // complete, behind or none
	Store     memberJSON `json:"store"`
	FirstLost int64      `json:"firstLostRevision,omitempty"`
	LastLost  int64      `json:"lastLostRevision,omitempty"`
}

func newRecoveryReport(run *onlineclient.Recovery, n storeNames, dryRun, recovered bool) recoveryReport {
	r := recoveryReport{DryRun: dryRun, Recovered: recovered, LostMembers: []memberJSON{}, Regions: []recoveredRegion{}, CompactRevision: run.CompactRevision}
	for _, id := range run.Lost {
		r.LostMembers = append(r.LostMembers, newMemberJSON(id, n.of(id)))
	}
	for _, x := range run.Regions {
		r.Regions = append(r.Regions, recoveredRegion{
			x.Id, x.StartKey, x.EndKey, pdpb.Source(x.Source).String(), newMemberJSON(x.Store, n.of(x.Store)), x.FirstLost, x.LastLost,
		})
	}
	if r.Loss = slices.ContainsFunc(run.Regions, onlineclient.Loses); r.Loss {
		r.Warnings = lossWarnings(run.Unheard, n)
	}
	return r
}

func lossWarnings(unheard []uint64, n storeNames) []string {
	warnings := []string{recovery.LeaseNotice}
	for _, id := range unheard {
		warnings = append(warnings, fmt.Sprintf("Member %s did not respond. This report assumes that it has no quarantined copy of these ranges.", n.of(id)))
	}
	return warnings
}

func (r *recoveryReport) printOutcome(w io.Writer) {
	if len(r.LostMembers) == 0 && !r.Recovered {
		fmt.Fprintln(w, "Nothing to do: --lost names no member, and every recovered region has a leader.")
		return
	}
	if !r.Recovered {
		fmt.Fprintln(w, "Nothing to do: no region has lost its quorum to these members, and their removal has begun.")
		return
	}
	fmt.Fprintf(w, "Recovered %d region(s). Every region that had a replica on a lost member has a leader.\n", len(r.Regions))
	if r.Loss {
		at := "" // unknown if the response to the commit was lost
		if r.CompactRevision != 0 {
			at = fmt.Sprint(" at revision ", r.CompactRevision)
		}
		fmt.Fprintf(w, "The cluster is compacted%s. Keys whose leases were lost are being deleted.\n%s\n", at, recovery.LeaseNotice)
	}
	fmt.Fprintln(w, "The cluster now copies the missing replicas and removes the lost members; braid store list shows the progress.")
}

func printRecoveryPlan(w io.Writer, plan *onlinepb.StepResponse, n storeNames) error {
	var rows [][]string
	lossy := 0
	for _, x := range plan.Regions {
		lost := "unknown to this release"
		switch {
		case x.Source == onlinepb.Source_SOURCE_COMPLETE:
			lost = "nothing"
		case x.Source == onlinepb.Source_SOURCE_NONE:
			lost = "all keys and leases; no replica survives"
		case x.Source == onlinepb.Source_SOURCE_BEHIND && x.LastLost < x.FirstLost:
			lost = "no key; the newest lease or replica changes"
		case x.Source == onlinepb.Source_SOURCE_BEHIND:
			lost = fmt.Sprintf("its writes in revisions %d to %d", x.FirstLost, x.LastLost)
		}
		if onlineclient.Loses(x) {
			lossy++
		}
		rows = append(rows, []string{fmt.Sprint(x.Id), printKey(x.StartKey, "(first)"), printKey(x.EndKey, "(end)"), n.of(x.Store), lost})
	}
	if len(rows) == 0 {
		fmt.Fprintln(w, "No region has lost its quorum.")
	} else if err := table(w, "REGION\tSTART\tEND\tCONTINUES-ON\tLOST", rows); err != nil {
		return err
	}
	if lossy > 0 {
		fmt.Fprintf(w, "%d region(s) would lose acknowledged writes, so a transaction may be kept in part. All history would be\n"+
			"compacted, watches of these ranges canceled, and keys whose leases are lost deleted.\n", lossy)
		fmt.Fprintln(w, strings.Join(lossWarnings(plan.Unheard, n), "\n"))
	} else if len(rows) > 0 {
		fmt.Fprintln(w, "Nothing is lost: the survivors hold every acknowledged write.")
	}
	var members []string
	for _, id := range plan.Remove {
		members = append(members, n.of(id))
	}
	slices.Sort(members)
	if len(members) > 0 {
		fmt.Fprintf(w, "Members to remove for good: %s.\n", strings.Join(members, ", "))
	}
	return nil
}
