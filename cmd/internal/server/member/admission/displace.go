package admission

import (
	"fmt"
	"time"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
)

// displacementWindow is how long a store that began empty and alone yields to a cluster that claims its URL. Later it
// may hold data that matters, and the caller is more likely left over from an earlier cluster.
const displacementWindow = 10 * time.Minute

// ForeignCall is the introduction of a node of another cluster or generation.
type ForeignCall struct {
	Status *admissionpb.Status
	// To is the member that the caller expected, and Address the host and port, or the Unix socket, that it dialed.
	To      raftid.StoreID
	Address string
	At      time.Time
}

// MeetForeignCaller records that this store must not run, if it has just founded an empty cluster at the URL of a
// member that had data (N10). It compares the address as the caller spelled it, so a wrong DNS record stops nobody.
func MeetForeignCaller(id datadir.Identity, advertised []string, call ForeignCall) datadir.Identity {
	age := call.At.Sub(id.Founded)
	young := !id.Founded.IsZero() && age >= 0 && age < displacementWindow
	if young && !id.Outdated && call.Status.GetRecipientRun() != nil && leadsTo(advertised, call.Address) {
		id.Outdated, id.Displaced = true, datadir.ForeignMember{ClusterID: call.Status.ClusterId, StoreID: call.To}
	}
	return id
}

// leadsTo reports whether one of the URLs has the address that a caller dialed.
func leadsTo(urls []string, address string) bool {
	return ShareURL(addresses(urls), addresses([]string{"http://" + address})) ||
		ShareURL(urls, []string{"unix://" + address, "unixs://" + address})
}

func displacedError(id *datadir.Identity) error {
	keep := `run "braid recover --data-dir" on this directory`
	if len(Members(id)) > 1 {
		keep = "stop the other one, and replace this member in the new one; if that has no quorum, " + keep
	}
	m := id.Displaced
	return fmt.Errorf("refusing to serve a new cluster at the peer URL of member %s of cluster %x, which had data: start with that member's --data-dir; "+
		"if its data is lost, move this data directory aside, %s; to keep the new cluster instead, %s", m.StoreID, m.ClusterID, ReplaceAdvice(m.StoreID, ""), keep)
}
