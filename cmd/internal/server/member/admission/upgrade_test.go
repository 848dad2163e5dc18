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
	runs := func(changes ...func(*admissionpb.Description)) func(*Upgrade) {
		d := Describe(member(3, 1))
		d.LevelPromised = uint32(pdpb.LevelMin)
		for _, change := range changes {
			change(d)
		}
		return func(u *Upgrade) { u.NoteDescription("n3", d) }
	}
	old := func(d *admissionpb.Description) { d.LevelPromised = 0 }
	current := func(d *admissionpb.Description) { d.Release = "0.10.0" }
	calls := func(promised pdpb.Level) func(*Upgrade) {
		peer := member(3, 1)
		peer.Format = promised
		return func(u *Upgrade) { u.NoteStatus(Status(peer, false, 1, 0)) }
	}
	fails := func(err error) func(*Upgrade) { return func(u *Upgrade) { u.NoteFailure("n3", err) } }
	type events []func(*Upgrade)
	const waiting, proceeds, refused = "false <nil>", "true <nil>", "member n3 runs a release before 0.9: upgrade all members to 0.9 first"
	for name, tc := range map[string]struct {
		events events
		// The decisions for a directory below LevelMin, and for one at that level.
		below, at string
	}{
		"silence":                          {events{fails(fmt.Errorf("timeout"))}, waiting, proceeds},
		"a quorum waits":                   {events{waits(2)}, proceeds, proceeds},
		"a member outside PD waits":        {events{waits(4)}, waiting, proceeds},
		"an old member responds":           {events{waits(2), runs(old)}, refused, refused},
		"a member of a low level calls":    {events{waits(2), calls(2)}, refused, refused},
		"introductions are not served":     {events{waits(2), fails(transport.ErrOldRelease)}, refused, proceeds},
		"0.9 responds":                     {events{runs()}, proceeds, proceeds},
		"a member has promised":            {events{calls(pdpb.LevelMin)}, proceeds, proceeds},
		"an old member beside 0.9":         {events{runs(old), runs(), calls(pdpb.LevelMin)}, refused, refused},
		"an old member beside a new one":   {events{runs(current), runs(), runs(old)}, proceeds, proceeds},
		"an old member of another cluster": {events{runs(old, func(d *admissionpb.Description) { d.ClusterId++ })}, waiting, proceeds},
		"another generation":               {events{runs(func(d *admissionpb.Description) { d.Terms = "other" })}, waiting, proceeds},
	} {
		for level, want := range map[pdpb.Level]string{pdpb.LevelStatic: tc.below, pdpb.LevelMin: tc.at} {
			id := member(1, 1)
			id.Format = level
			u := NewUpgrade(id, voters)
			for _, event := range tc.events {
				event(u)
			}
			if got := fmt.Sprint(u.Decide()); !strings.Contains(got, want) {
				t.Errorf("%s, at level %d: got %q, want %q", name, level, got, want)
			}
		}
	}
}
