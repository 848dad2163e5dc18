package pd

import (
	"bytes"
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// FuzzEntriesAndCheckpoints checks that whatever decodes has a stable encoding.
func FuzzEntriesAndCheckpoints(f *testing.F) {
	peers, settings := []pdpb.Peer{{Replica: 1, Store: 1}}, []pdpb.Setting{{Name: "n", Value: []byte("v")}}
	b := &Bootstrap{ClusterID: 7, Stores: []pdpb.Store{{ID: 1, Name: "a"}}}
	for i, span := range []mvcc.Span{{End: []byte("h")}, {Start: []byte("h")}} {
		b.Regions = append(b.Regions, pdpb.Descriptor{ID: pdpb.RegionID(i + 2), Span: span, Epoch: 1, Incarnation: 1, Peers: peers})
	}
	event := func(e order.Event) *Entry { return &Entry{Cut: &order.CutProposal{Events: []order.Event{e}}} }
	m := NewMachine()
	for _, e := range []*Entry{
		{Bootstrap: b},
		{Cut: &order.CutProposal{Parts: []pdpb.Report{{
			Region: 2, Incarnation: 1, Upto: 9, UptoTerm: 1, Cum: 3, Runs: []pdpb.Run{{Index: 9, Cum: 3}},
			Facts: []pdpb.Fact{{Index: 9, Attempt: 8, Participants: []pdpb.RegionID{2, 3}, Writes: true}},
		}}}},
		event(order.Event{Kind: order.EventCompact, Rev: 2}),
		event(order.Event{Kind: order.EventRaiseFence, Fence: 1, Settings: settings}),
		event(order.Event{Kind: order.EventCluster, Command: &pdpb.Command{
			Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: 3, PD: pdpb.Descriptor{ID: raftid.PDGroup, Peers: peers},
		}}),
	} {
		if _, err := m.Apply(e.Append(nil)); err != nil {
			f.Fatal(err)
		}
		f.Add(e.Append(nil))
		f.Add(m.AppendState(nil))
	}
	b.Restored, b.Settings = pdpb.Restored{ID: 5}, settings
	f.Add((&Entry{Bootstrap: b}).Append(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _, _ = DecodeCommand(data)
		if e, err := DecodeEntry(data); err == nil {
			_, again, err := DecodeCommand(e.Append(make([]byte, commandHeader)))
			if err != nil || !bytes.Equal(again.Append(nil), e.Append(nil)) {
				t.Fatalf("entry %+v became %+v, %v", e, again, err)
			}
		}
		if m, err := LoadMachine(data); err == nil {
			state := m.AppendState(nil)
			if again, err := LoadMachine(state); err != nil || !bytes.Equal(again.AppendState(nil), state) {
				t.Fatalf("checkpoint %v became %v, %v", m, again, err)
			}
		}
	})
}
