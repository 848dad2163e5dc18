package admission

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/pd/pdpb"
)

// recovered returns what an offline recovery makes of a member.
func recovered(old *datadir.Identity, generation uint64) *datadir.Identity {
	id := member(old.StoreID, 1, 2)
	id.Terms = datadir.Terms("m", &pdpb.Restored{ID: generation})
	id.Lineage = old.Descendant([]string{"unix://n1"})
	return id
}

func statusAt(id *datadir.Identity, url string) *admissionpb.Status {
	s := Status(id, false, 1, 0)
	s.PeerUrls = []string{url}
	return s
}

func TestCheckGeneration(t *testing.T) {
	const own, elsewhere, alias = "unix://n2", "unix://drill", "unix://alias"
	const superseded, empty, goesOn = "superseded", "empty cluster", "<nil>"
	old, err := Meet(*member(1, 1), statusAt(member(2, 1), alias), Contact{Dialed: true})
	if err != nil {
		t.Fatal(err)
	}
	child := recovered(member(2), 7)
	restored := recovered(member(2), 8)
	restored.Lineage, restored.Joining = datadir.Lineage{}, true
	stranger := recovered(member(2), 7)
	stranger.ClusterID++
	grown := member(2, 1)
	grown.ClusterID++
	otherToken, recoveredToken := *grown, *stranger
	otherToken.StoreID, recoveredToken.StoreID = 9, 9
	addedWitness := otherToken
	addedWitness.Started = map[raftid.StoreID]datadir.Run{1: {}}
	founder := member(1, 1)
	founder.Joining = true
	if !IsPredecessor(founder, 2, statusAt(&otherToken, own)) || IsPredecessor(founder, 2, statusAt(&otherToken, elsewhere)) {
		t.Error("a founder with a new token must wait only for an old member at a founder's URL")
	}
	added := member(4, 1)
	added.Joining, added.Founders, added.Table = true, nil, table(5, 1, 2, 3, 4)
	otherMode := member(2, 1)
	otherMode.Terms = "other"
	witness := *otherMode
	witness.Started = map[raftid.StoreID]datadir.Run{1: {}}
	for name, tc := range map[string]struct {
		local, remote *datadir.Identity
		url           string
		unwritten     bool
		want          string
	}{
		"child":                             {&old, child, own, false, superseded},
		"grandchild":                        {&old, recovered(child, 8), own, false, superseded},
		"child with the member's spelling":  {&old, child, alias, false, superseded},
		"drill behind a wrong name":         {&old, child, elsewhere, false, goesOn},
		"another cluster's child":           {&old, stranger, own, false, goesOn},
		"parent":                            {recovered(&old, 7), member(2, 1), own, false, goesOn},
		"sibling":                           {recovered(&old, 8), child, own, false, goesOn},
		"restore of a started member":       {&old, restored, own, true, goesOn},
		"founder beside a restore":          {founder, restored, own, false, empty},
		"restored member without its disk":  {founder, restored, own, false, "braid store replace"},
		"founder with another member list":  {founder, grown, own, false, empty},
		"founder with a new token":          {founder, &otherToken, own, false, goesOn},
		"founder beside an added member":    {founder, &addedWitness, own, false, empty},
		"new token beside a recovery":       {founder, &recoveredToken, own, false, empty},
		"founder with a wrong name":         {founder, stranger, elsewhere, false, goesOn},
		"founder beside another mode":       {founder, otherMode, own, false, goesOn},
		"wiped founder in another mode":     {founder, &witness, own, false, empty},
		"added member beside a restore":     {added, restored, own, false, goesOn},
		"added member beside a stranger":    {added, stranger, own, false, goesOn},
		"late restore, no write":            {member(1, 1), restored, own, true, empty},
		"late restore behind a wrong name":  {member(1, 1), restored, elsewhere, true, goesOn},
		"late restore after a client wrote": {member(1, 1), restored, own, false, goesOn},
	} {
		got := fmt.Sprint(CheckGeneration(tc.local, 2, statusAt(tc.remote, tc.url), tc.unwritten))
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// A member lacks the lineage when it joins, and after a rollback to an older release.
func TestLineageIsLearnedFromPeers(t *testing.T) {
	founder, joiner := recovered(member(1), 7), member(2, 1)
	joiner.Terms = founder.Terms
	want := founder.Lineage
	err := dial(joiner, founder)
	if err != nil || !reflect.DeepEqual(joiner.Lineage, want) || !reflect.DeepEqual(founder.Lineage, want) {
		t.Errorf("the joiner has %v, the founder %v: %v", joiner.Lineage, founder.Lineage, err)
	}
}

// A copy responds through a tunnel, and the real member then restarts (N8).
func TestUnreachedCopy(t *testing.T) {
	mutant.Compare(t, "admitunreached", func(t *testing.T, mutated bool) {
		s := statusAt(member(2, 10, 99), "unix://n2")
		s.Unreached = true
		witness, err := Meet(*member(1, 1), s, Contact{Dialed: true, NoTLS: true})
		admitted := !errors.As(err, new(*UnreachedError))
		outdated := dial(&witness, member(2, 10, 20)) != nil
		if admitted != mutated || outdated != mutated {
			t.Errorf("copy admitted: %t; real member outdated: %t", admitted, outdated)
		}
	})
}

func TestUnreachedRunBringsItsNewURL(t *testing.T) {
	moved := member(2, 10, 20)
	moved.Table = table(5, 1, 2, 3)
	moved.Table.Members[1].PeerURLs = []string{"unixs://new"}
	for _, tc := range []struct {
		advertised      string
		noTLS, admitted bool
	}{{"unixs://new", false, false}, {"unixs://new", true, true}, {"unixs://copy", true, false}} {
		s := statusAt(moved, tc.advertised)
		s.Unreached = true
		witness, err := Meet(*member(1, 1), s, Contact{NoTLS: tc.noTLS})
		if (err == nil) != tc.admitted || peerURLs(&witness, 2)[0] != "unixs://new" {
			t.Errorf("%+v: %v, URLs %v", tc, err, peerURLs(&witness, 2))
		}
	}
}

func TestGenerationDoesNotCallARecoveryASnapshot(t *testing.T) {
	const want = "cluster 1 in m mode, begun by restore or recovery 7 at revision 0 and compacted at 0"
	if got := Generation(1, recovered(member(1), 7).Terms); got != want {
		t.Errorf("got %q", got)
	}
}
