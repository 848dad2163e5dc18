package repair

import (
	"context"
	"strings"
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// peers have copies of the regions whose ids are in intact, and vouch for them unless they are releasing.
type peers struct {
	intact    string
	releasing bool
}

func (p *peers) Prove(_ context.Context, d *pdpb.Descriptor) raftid.StoreID {
	if strings.ContainsRune(p.intact, rune(d.ID)) {
		return 2
	}
	return 0
}

func (p *peers) Release(ctx context.Context, regions []pdpb.Descriptor, _ map[pdpb.RegionID]raftid.StoreID, drop func() error) (void []pdpb.RegionID, err error) {
	for i := range regions {
		if p.releasing || p.Prove(ctx, &regions[i]) == 0 {
			void = append(void, regions[i].ID)
		}
	}
	if len(void) > 0 {
		return void, nil
	}
	return nil, drop()
}

// stepOnce takes a step with a directory that places the regions in local on this store. Those in live have state.
func stepOnce(t *testing.T, f *Follower, local, live string) Step {
	var regions []pdpb.Descriptor
	for _, key := range "abc" {
		d := pdpb.Descriptor{ID: pdpb.RegionID(key), Span: mvcc.Key([]byte{byte(key)}), Peers: []pdpb.Peer{{Store: 2}}}
		if strings.ContainsRune(local, key) {
			d.Peers = append(d.Peers, pdpb.Peer{Store: 1})
		}
		regions = append(regions, d)
	}
	step, err := f.Step(t.Context(), regions, func(d *pdpb.Descriptor) bool { return strings.ContainsRune(live, rune(d.ID)) })
	must(t, err)
	return step
}

func TestShortRepairRestsOnProofs(t *testing.T) {
	s := newStore(t)
	damageWithRoom(t, s, 10<<10)
	s, _ = restart(t, s)
	p := &peers{}
	f := &Follower{Store: s, Peers: p}
	for _, *p = range []peers{{}, {intact: "a"}, {intact: "b"}, {intact: "ab", releasing: true}} {
		if stepOnce(t, f, "abc", "ac").Restart {
			t.Fatalf("approved with peers %+v", *p)
		}
	}
	*p = peers{}
	var step Step
	for range stuckSteps {
		step = stepOnce(t, f, "abc", "ac")
	}
	if step.Stuck == nil || !strings.HasPrefix(step.Advice, "free 70 KiB") {
		t.Errorf("without progress: %+v", step)
	}
	if p.intact = "ab"; !stepOnce(t, f, "abc", "ac").Restart {
		t.Fatal("not approved with proofs")
	}

	f = &Follower{Peers: p}
	f.Store, _ = restart(t, s)
	for _, p.intact = range []string{"a", "b", "a"} {
		if stepOnce(t, f, "abc", "c"); len(f.Store.Record().Quarantined) == 0 {
			t.Fatal("deleted the quarantine on proofs that never held together")
		}
	}
	if p.intact = "ab"; !stepOnce(t, f, "abc", "c").Disarm || len(f.Store.Record().Quarantined) > 0 {
		t.Errorf("with proofs: %+v", f.Store.Record())
	}
}

func TestDirectoryEntryDoesNotFreeQuarantine(t *testing.T) {
	s := newStore(t)
	damage(t, s, 'b')
	p := &peers{}
	f := &Follower{Peers: p}
	f.Store, _ = restart(t, s)
	if stepOnce(t, f, "ac", "ac"); !f.Pending() {
		t.Fatal("deleted the quarantine because the directory places the damaged region elsewhere")
	}
	p.intact = "b"
	if stepOnce(t, f, "ac", "ac"); f.Pending() {
		t.Error("kept the quarantine after a proof")
	}
}
