package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// GenerationAdvice is for nodes that cannot tell which of their histories should go on.
const GenerationAdvice = `keep every data directory, because each may hold the only copy of some writes; decide which history to keep, stop the nodes of the other, ` +
	`and move their directories aside; then restore them from the same backup with the same flags as the rest, or add them with "etcdctl member add"`

// addAdvice is JoinAdvice for a node whose directory has been moved aside.
const addAdvice = `add this node again, with --join or with "etcdctl member add"`

// Generation names one history of a cluster.
func Generation(cluster uint64, terms string) string {
	return fmt.Sprintf("cluster %x in %s", cluster, datadir.DescribeTerms(terms))
}

// CheckGeneration returns why this store must stop (N9, N10), or nil. s is the response of a node of another generation
// or cluster at the URL of the member dialed. unwritten says that the local cluster is known never to have held a key.
//
// The verdict is not recorded, so stopping the other node undoes it.
func CheckGeneration(id *datadir.Identity, dialed raftid.StoreID, s *admissionpb.Status, unwritten bool) error {
	where := strings.Join(peerURLs(id, dialed), ",")
	sameID := s.GetClusterId() == id.ClusterID
	switch {
	case emptyBeside(id, dialed, s, unwritten):
		mismatch := ""
		if !sameID {
			mismatch = fmt.Sprintf(" (cluster ID mismatch: it has %x, and the flags describe %x)", s.ClusterId, id.ClusterID)
		}
		return fmt.Errorf(`refusing to serve an empty cluster: move this data directory aside; if this member has served and then lost its data, `+
			`run "braid store replace %s" and start it with --join; otherwise restore the same backup here, or %s; `+
			"the data is at %s, so keep that node's data directory%s", notation.ShellWord(cmp.Or(id.Name, "NAME")), addAdvice, where, mismatch)
	case sameID && hasAddress(id, dialed, s) && slices.Contains(s.Ancestors, id.Terms):
		return fmt.Errorf("this member's cluster was superseded by an offline recovery at %s: move this data directory aside and keep it, because it may hold writes "+
			"that the recovery lacks; then %s; if the recovery was a mistake, instead stop its members, move their directories aside, "+
			"start the old members, and replace the recovered one", where, addAdvice)
	}
	return nil
}

// IsFounding reports whether a store has yet to bootstrap its cluster. A member that was added later is empty too, but
// its cluster may not be.
func IsFounding(id *datadir.Identity) bool { return id.Joining && len(id.Founders) > 0 }

// IsRestored reports whether a restore or an import made a store's directory.
func IsRestored(id *datadir.Identity) bool {
	return datadir.BeganWithData(id.Terms) && len(id.Founders) > 0 && len(id.Lineage.Ancestors) == 0
}

// emptyBeside reports whether this store would serve an empty cluster while the founder dialed has the data (N10).
func emptyBeside(id *datadir.Identity, dialed raftid.StoreID, s *admissionpb.Status, unwritten bool) bool {
	_, started := id.Started[dialed]
	switch {
	case datadir.BeganWithData(id.Terms) || started:
		return false
	case !IsFounding(id):
		return unwritten && datadir.BeganWithData(s.GetTerms()) && hasAddress(id, dialed, s)
	case s.GetClusterId() != id.ClusterID:
		// A founder's id is a hash of its URLs and the token, so a peer that has or remembers such an id shares the
		// token. With a new token, the operator may be replacing a cluster member by member, which etcd permits.
		sameToken := raftid.StoreID(s.GetStoreId()) == dialed || s.GetRecipientRun() != nil
		return hasHistory(s) && hasAddress(id, dialed, s) && (sameToken || datadir.BeganWithData(s.Terms))
	}
	// A cluster in another mode counts if it knew this member with data. Otherwise only the flags differ.
	return datadir.BeganWithData(s.Terms) || s.RecipientRun != nil
}

// IsPredecessor reports whether this store is founding an empty cluster, and the node dialed still runs another one at
// a founder's URL. The store must then wait, or two clusters would serve one list of endpoints.
func IsPredecessor(id *datadir.Identity, dialed raftid.StoreID, s *admissionpb.Status) bool {
	return IsFounding(id) && !datadir.BeganWithData(id.Terms) && s.GetClusterId() != id.ClusterID && hasHistory(s) && hasAddress(id, dialed, s)
}

// AwaitRestore returns an error if this store is a restored founder, and the sender of s was not restored. The founder
// then waits instead of giving up, because its presence is what keeps empty founders from serving (N10).
func AwaitRestore(id *datadir.Identity, s *admissionpb.Status) error {
	if !id.Joining || !datadir.BeganWithData(id.Terms) || datadir.BeganWithData(s.GetTerms()) {
		return nil
	}
	return fmt.Errorf("member %s was not restored, and this member was: %s", raftid.StoreID(s.GetStoreId()), GenerationAdvice)
}

// IsRival reports whether a node of another generation or cluster has a history that clients could take for this
// cluster's. to is the member that the dialing side, whichever that was, expected to reach.
func IsRival(id *datadir.Identity, to raftid.StoreID, s *admissionpb.Status) bool {
	return hasHistory(s) && (s.ClusterId == id.ClusterID || to == id.StoreID || hasAddress(id, to, s))
}

func hasHistory(s *admissionpb.Status) bool {
	return s != nil && (!s.Joining || datadir.BeganWithData(s.Terms))
}

// ShareURL reports whether two lists have a URL in common.
func ShareURL(a, b []string) bool {
	return slices.ContainsFunc(a, func(url string) bool { return slices.Contains(b, url) })
}

func peerURLs(id *datadir.Identity, member raftid.StoreID) []string {
	for _, m := range Members(id) {
		if m.ID == member {
			return m.PeerURLs
		}
	}
	return nil
}

// WouldSupersede reports whether the described cluster stops (N9) once it finds a node of a lineage with these URLs.
func WouldSupersede(d *admissionpb.Description, cluster uint64, lineage datadir.Lineage, advertised, listening []string) bool {
	old, err := Described(d)
	if err != nil || old.ClusterID != cluster || !slices.Contains(lineage.Ancestors, old.Terms) {
		return false
	}
	self := &admissionpb.Status{PeerUrls: advertised, ListenUrls: listening}
	return slices.ContainsFunc(Members(&old), func(m pdpb.Member) bool { return hasAddress(&old, m.ID, self) })
}
