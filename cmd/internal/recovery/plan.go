package recovery

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"

	"braid/cmd/internal/rpc/standbypb"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Plan says what a recovery keeps and what it loses.
type Plan struct {
	ClusterID uint64
	// ToBackup says that the result is a backup, so that no member remains or is removed.
	ToBackup bool
	Member   pdpb.Store
	Removed  []pdpb.Store
	// Revision is the state that is recovered. Newest is the highest revision that any survivor knows of.
	Revision, Newest mvcc.Revision
	// FirstRevision is where the new cluster starts and is compacted.
	FirstRevision mvcc.Revision
	// Lossless says that the survivors are known to have every acknowledged write. Otherwise the leases are retired.
	Lossless bool
	Contents
	// Behind are the ranges that keep Revision below Newest.
	Behind []Range
	// Lost are the ranges that are dropped with the operator's consent.
	Lost []Range
	// Damaged describes the copies that were left out because they cannot be read.
	Damaged []string
	// SettingsBehind is set if a change of users, roles or alarms is known to be missing.
	SettingsBehind bool
	// standby is set if the cluster is one.
	standby *standbypb.State
}

// Losses describes each known or possible loss.
func (p *Plan) Losses() []string {
	losses := []string{fmt.Sprintf("Changes that reached only other members may be lost: any after revision %d.", p.Newest)}
	if p.Revision < p.Newest {
		losses = append(losses, fmt.Sprintf("Revisions %d to %d are lost, because these ranges are behind:%s", p.Revision+1, p.Newest, listRanges(p.Behind, rangesShown)))
	}
	if len(p.Lost) > 0 {
		losses = append(losses, "All keys and lease records in these ranges are lost:"+listRanges(p.Lost, len(p.Lost)))
	}
	if p.Orphans > 0 {
		losses = append(losses, fmt.Sprintf("%d %s.", p.Orphans, english.PluralWord(int(p.Orphans),
			"key is dropped, because its lease has ended or is lost", "keys are dropped, because their leases have ended or are lost")))
	}
	if p.SettingsBehind {
		losses = append(losses, "The latest changes of users, roles or alarms are lost.")
	}
	if p.standby != nil {
		losses = append(losses, "The cluster is a standby: a lease whose TTL it had not read gets 60 seconds.")
	}
	if p.standby.GetUsersUnsafe() {
		losses = append(losses, "Warning: the standby's users are outdated. A restore admits clients that its source refused, perhaps without authentication.")
	}
	losses = append(losses, fmt.Sprintf("History is discarded: the cluster restarts at revision %d, compacted there.", p.FirstRevision))
	if !p.Lossless {
		losses = append(losses, LeaseNotice)
	}
	return losses
}

func (p *Plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Cluster %x can be recovered at revision %d, with %d %s and %d %s.\n", p.ClusterID, p.Revision,
		p.Keys, english.PluralWord(int(p.Keys), "key", ""), p.Leases, english.PluralWord(int(p.Leases), "lease", ""))
	if !p.ToBackup {
		fmt.Fprintf(&b, "Remaining member: %s %s\n", p.Member.ID, p.Member.Name)
		for _, m := range p.Removed {
			fmt.Fprintf(&b, "Removed member:   %s %s\n", m.ID, m.Name)
		}
	}
	for _, d := range p.Damaged {
		fmt.Fprintf(&b, "Damaged copy:     %s\n", d)
	}
	return b.String() + "\n" + strings.Join(p.Losses(), "\n") + "\n"
}
