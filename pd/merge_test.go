package pd

import (
	"bytes"
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// mergeLab is a machine in which regions 2 and 3 are to merge. Region 4 follows them.
type mergeLab struct {
	*Machine
	t *testing.T
}

func newMergeLab(t *testing.T) mergeLab {
	l, peers := mergeLab{NewMachine(), t}, []pdpb.Peer{{Replica: 1, Store: 1}}
	b := &Bootstrap{ClusterID: 7, Stores: []pdpb.Store{{ID: 1}}}
	for i, span := range []mvcc.Span{{End: []byte("h")}, {Start: []byte("h"), End: []byte("p")}, {Start: []byte("p")}} {
		b.Regions = append(b.Regions, pdpb.Descriptor{ID: pdpb.RegionID(i + 2), Span: span, Epoch: 1, Incarnation: 1, Peers: peers, StartIndex: 10, StartTerm: 1})
	}
	l.bootstrap(b)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 2, Right: 3}, pdpb.RefusedLevel)
	l.cut(order.CutProposal{Events: []order.Event{{Kind: order.EventCluster, Command: &pdpb.Command{
		Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: 3, PD: pdpb.Descriptor{ID: raftid.PDGroup, Peers: peers}}}}})
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 2, Right: 3}, 0)
	return l
}

// cut applies a cut, also to a checkpoint of the machine, which must come to the same state.
func (l mergeLab) cut(p order.CutProposal) *order.CutResult {
	l.t.Helper()
	twin, err := LoadMachine(l.AppendState(nil))
	if err == nil {
		_, err = twin.Apply((&Entry{Cut: &p}).Append(nil))
	}
	res := l.apply(&Entry{Cut: &p})
	if err != nil || !bytes.Equal(twin.AppendState(nil), l.AppendState(nil)) || twin.String() != l.String() {
		l.t.Fatalf("from a checkpoint: %v\n%v\nwant\n%v", err, twin, l.Machine)
	}
	return res.Cut
}

func (l mergeLab) command(kind pdpb.CommandKind, m pdpb.Merge, want pdpb.Refusal) *order.CutResult {
	l.t.Helper()
	res := l.cut(order.CutProposal{Events: []order.Event{{Kind: order.EventCluster, Command: &pdpb.Command{Kind: kind, Merge: m}}}})
	if got := res.Events[0].Refusal; got != want {
		l.t.Fatalf("%v %v: %v, want %v", kind, m, got, want)
	}
	return res
}

func (l mergeLab) open() pdpb.Merge {
	l.command(pdpb.OpenMerge, l.cluster.Merges[0], 0)
	return l.cluster.Merges[0]
}

// report orders one entry of a region.
func (l mergeLab) report(id pdpb.RegionID, f pdpb.Fact) *order.CutResult {
	at, _ := l.core.Position(id)
	f.Index = at.Upto + 1
	return l.cut(order.CutProposal{Parts: []pdpb.Report{{
		Region: id, Incarnation: 1, From: at.Upto, Upto: f.Index, UptoTerm: uint64(id), Runs: []pdpb.Run{{Index: f.Index}}, Facts: []pdpb.Fact{f},
	}}})
}

func (l mergeLab) freeze(id pdpb.RegionID, m pdpb.Merge) *order.CutResult {
	return l.report(id, pdpb.Fact{Attempt: m.Attempt, Participants: pdpb.FreezeParticipants(id)})
}

func (l mergeLab) timeOut(m pdpb.Merge) *order.CutResult {
	return l.cut(order.CutProposal{Events: []order.Event{{Kind: order.EventAbort, Attempt: m.Attempt}}})
}

func TestMergeCommits(t *testing.T) {
	l := newMergeLab(t)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 2, Right: 3}, 0)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 3, Right: 4}, pdpb.RefusedMerging)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 2, Right: 4}, pdpb.RefusedNotAdjacent)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 4, Right: 2}, pdpb.RefusedNotAdjacent)
	l.command(pdpb.StartMerge, pdpb.Merge{Left: 4, Right: raftid.PDGroup}, pdpb.RefusedNoRegion)
	old, m := l.Directory(), l.open()
	l.freeze(2, m)
	l.command(pdpb.CommitMerge, m, pdpb.RefusedStale)
	l.freeze(3, m)
	into := l.command(pdpb.CommitMerge, m, 0).Merges[0].Into
	if got, want := into.String(), `r5/1 ["","p") epoch=2 start=10@3 1@1 of r2@0`; got != want || l.core.Held()+l.core.OpenTxns()+len(l.cluster.Merges) > 0 {
		t.Fatalf("merged into %s, want %s\n%v", got, want, l.Machine)
	}
	l.timeOut(m) // too late
	l.report(5, pdpb.Fact{Child: 6, Key: []byte("c"), Auto: true})
	now := l.Directory()
	if got := old.With(now.Since(old.Version)); len(got.Regions) != 3 || !got.Regions[1].AutoSplit || got.String() != now.String() {
		t.Errorf("an old directory with the changes:\n%v\nwant\n%v", got, now)
	}
}

func TestMergeAborts(t *testing.T) {
	for name, interrupt := range map[string]func(mergeLab, pdpb.Merge) *order.CutResult{
		"timeout": mergeLab.timeOut,
		"cancel": func(l mergeLab, _ pdpb.Merge) *order.CutResult {
			return l.command(pdpb.CancelMerge, pdpb.Merge{Left: 3}, 0)
		},
		"split": func(l mergeLab, _ pdpb.Merge) *order.CutResult {
			return l.report(3, pdpb.Fact{Child: 9, Key: []byte("k")})
		},
		"peers": func(l mergeLab, _ pdpb.Merge) *order.CutResult {
			d := l.regions[3]
			d.Epoch++
			return l.report(3, pdpb.Fact{Peers: &d})
		},
	} {
		l := newMergeLab(t)
		m := l.open()
		l.freeze(2, m)
		// The frozen region is released at once, and so is one whose freeze comes late.
		for _, res := range []*order.CutResult{interrupt(l, m), l.freeze(3, m)} {
			if d := res.Items[0].Decisions; len(d) != 1 || d[0] != (pdpb.Decision{Attempt: m.Attempt}) {
				t.Errorf("%s: %v", name, res)
			}
		}
		l.command(pdpb.CommitMerge, m, pdpb.RefusedStale)
	}
	l := newMergeLab(t)
	for range membership.MergeAttemptsMax {
		l.timeOut(l.open())
	}
	if len(l.cluster.Merges) > 0 {
		t.Errorf("the merge is still tried:\n%v", l.cluster)
	}
}

// A member that skips a merge by a snapshot must end the subscriptions too (M7).
func TestSkippedMergeEndsSubscriptions(t *testing.T) {
	l, f := newMergeLab(t), newFeed(1, 1)
	f.subscribe(l.core, 1, &order.Subscribe{Session: 1})
	f.ack(l.core, f.streams[0], 3, 0)
	m := l.open()
	l.freeze(2, m)
	l.freeze(3, m)
	l.command(pdpb.CommitMerge, m, 0)
	f.jumped(l.core)
	if acks := f.streams[0].acks; len(acks) != 1 || acks[0].Newest != order.EndedItem {
		t.Errorf("acknowledgements: %+v", acks)
	}
}
