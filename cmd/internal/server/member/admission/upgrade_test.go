package admission

import (
	"fmt"
	"strings"
	"testing"

	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

func TestUpgrade(t *testing.T) {
	voters := []raftid.StoreID{1, 2, 3}
	waits := func(id raftid.StoreID) func(*Upgrade) {
		return func(u *Upgrade) { u.NoteDescription("peer", NewUpgrade(member(id, 1), voters).Describe()) }
	}
	// Older releases describe only the level of their table.
	runs := func(level pdpb.Level, change func(*admissionpb.Description)) func(*Upgrade) {
		peer := member(3, 1)
		peer.Table = table(1, 1, 2, 3)
		peer.Table.Level = level
		d := Describe(peer)
		change(d)
		return func(u *Upgrade) { u.NoteDescription("n3", d) }
	}
	same := func(d *admissionpb.Description) { d.LevelPromised = 0 }
	calls := func(promised pdpb.Level) func(*Upgrade) {
		peer := member(3, 1)
		peer.Format = promised
		return func(u *Upgrade) { u.NoteStatus(Status(peer, false, 1, 0)) }
	}
	fails := func(err error) func(*Upgrade) { return func(u *Upgrade) { u.NoteFailure("n3", err) } }
	for name, tc := range map[string]struct {
		events []func(*Upgrade)
		want   string
	}{
		"silence":                      {[]func(*Upgrade){fails(fmt.Errorf("timeout"))}, "false <nil>"},
		"a quorum waits":               {[]func(*Upgrade){waits(2)}, "true <nil>"},
		"a member outside PD waits":    {[]func(*Upgrade){waits(4)}, "false <nil>"},
		"an older member responds":     {[]func(*Upgrade){waits(2), runs(3, same)}, "member n3 runs an older release at cluster version 3"},
		"an older member calls":        {[]func(*Upgrade){waits(2), calls(2)}, "runs an older release at cluster version 2"},
		"the first release responds":   {[]func(*Upgrade){waits(2), fails(transport.ErrOldRelease)}, "member n3 runs an older release at cluster version 1"},
		"the cluster is raised":        {[]func(*Upgrade){runs(pdpb.LevelMin, same)}, "true <nil>"},
		"a member has promised":        {[]func(*Upgrade){runs(3, func(d *admissionpb.Description) { d.LevelPromised = 6 })}, "true <nil>"},
		"a promise beside an old peer": {[]func(*Upgrade){fails(transport.ErrOldRelease), calls(pdpb.LevelMin)}, "true <nil>"},
		"another cluster":              {[]func(*Upgrade){runs(pdpb.LevelMin, func(d *admissionpb.Description) { d.ClusterId++ })}, "false <nil>"},
		"another generation":           {[]func(*Upgrade){runs(pdpb.LevelMin, func(d *admissionpb.Description) { d.Terms = "other" })}, "false <nil>"},
	} {
		u := NewUpgrade(member(1, 1), voters)
		for _, event := range tc.events {
			event(u)
		}
		if got := fmt.Sprint(u.Decide()); !strings.Contains(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
