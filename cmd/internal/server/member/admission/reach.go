package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
)

// Contact says how a status has arrived.
type Contact struct {
	// Dialed is set for a response of the member that this store has called, on any route.
	Dialed bool
	// NoTLS is set if this store cannot dial https and unixs URLs.
	NoTLS bool
}

// UnreachedError refuses a process that may run on a copy of a member's directory, beside the real member (N8).
type UnreachedError struct {
	Member raftid.StoreID
	URLs   []string
	Run    datadir.Run
}

func (e *UnreachedError) Error() string {
	return fmt.Sprintf(`no member has reached this run of member %s at its peer URL %s: if it runs on a copy of the member's data, stop it; `+
		`if the member has moved, run "etcdctl member update %[1]s --peer-urls=URL"; if that fails for lack of a quorum, `+
		`make sure that no other copy of the member runs, and restart it with --admit-member=%[3]s; otherwise check DNS and firewalls`,
		e.Member, strings.Join(e.URLs, ","), consentFor(e.Member, e.Run))
}

// checkReached applies N8 to the status of a member.
func checkReached(id *datadir.Identity, s *admissionpb.Status, contact Contact) error {
	peer, run := raftid.StoreID(s.StoreId), CurrentRun(s)
	urls := peerURLs(id, peer)
	switch {
	case !s.Unreached, !isMember(id, peer), run == id.Started[peer]:
	case run.Start == 1: // a copy has also counted the start of its original
	case contact.NoTLS && !slices.ContainsFunc(urls, isPlain) && ShareURL(urls, s.PeerUrls):
		// Nobody can dial the first member that moves to https.
	default:
		return &UnreachedError{Member: peer, URLs: urls, Run: run}
	}
	return nil
}

func isPlain(url string) bool {
	return strings.HasPrefix(url, "http:") || strings.HasPrefix(url, "unix:")
}

// recordAdvertised remembers how a member spells its address, if the member table spells it differently.
func recordAdvertised(id datadir.Identity, member raftid.StoreID, urls []string) datadir.Identity {
	if ShareURL(urls, peerURLs(&id, member)) {
		urls = nil
	}
	if slices.Equal(urls, id.Advertised[member]) {
		return id
	}
	next := map[raftid.StoreID][]string{}
	maps.Copy(next, id.Advertised)
	next[member] = urls
	maps.DeleteFunc(next, func(m raftid.StoreID, urls []string) bool { return len(urls) == 0 || !isMember(&id, m) })
	id.Advertised = next
	return id
}
