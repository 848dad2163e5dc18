package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"braid/cmd/internal/disk/datadir"
	"braid/cmd/internal/member/admission/admissionpb"
	"braid/raftstore/raftid"
)

// Contact says how a status has arrived.
type Contact struct {
	// Dialed is set for a response of the member that this store has called, on any route.
	Dialed bool
	// NoTLS is set if this store cannot dial https and unixs URLs.
	NoTLS bool
	// Excepted is the result of Waiting.Admitted.
	Excepted bool
}

// UnreachedError refuses a process that may run on a copy of a member's directory, beside the real member (N8).
type UnreachedError struct {
	Member raftid.StoreID
	URLs   []string
}

func (e *UnreachedError) Error() string {
	return fmt.Sprintf(`no member has reached this run of member %s at its peer URL %s: if it runs on a copy of the member's data, stop it; `+
		`if the member has moved, run "etcdctl member update %[1]s --peer-urls=URL"; otherwise check DNS and firewalls; `+
		`it is admitted if the cluster has no leader for %[3]v and no other run of the member responds`, e.Member, strings.Join(e.URLs, ","), leaderlessTicks*WaitingTick)
}

// checkReached applies N8 to the status of a member.
func checkReached(id *datadir.Identity, s *admissionpb.Status, contact Contact, mutants Mutants) error {
	peer, run := raftid.StoreID(s.StoreId), CurrentRun(s)
	urls := peerURLs(id, peer)
	switch {
	case !s.Unreached, !isMember(id, peer), run == id.Started[peer], contact.Excepted, mutants.AdmitUnreached:
	case run.Start == 1: // a copy has also counted the start of its original
	case contact.NoTLS && !slices.ContainsFunc(urls, isPlain) && ShareURL(urls, s.PeerUrls):
		// Nobody can dial the first member that moves to https.
	default:
		return &UnreachedError{Member: peer, URLs: urls}
	}
	return nil
}

// Recorded reports whether the sender of a status has recorded the local run, and so has admitted it. The run then
// counts as reached: other members must admit it too, although the exception of N8 has ended by then.
// Releases before 0.6, which send no URLs, record any run.
func Recorded(id *datadir.Identity, s *admissionpb.Status) bool {
	return SameCluster(id, s) && len(s.PeerUrls) > 0 && s.RecipientRun != nil && len(id.Runs) > 0 && runOf(s.RecipientRun) == id.Runs[len(id.Runs)-1]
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
