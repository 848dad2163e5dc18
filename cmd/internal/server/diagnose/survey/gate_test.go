package survey

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region/regionpb"
)

func TestUnconfirmedChangeOfUsersIsFound(t *testing.T) {
	for mode, group := range map[pdpb.Mode]raftid.GroupID{pdpb.MultiGroup: raftid.PDGroup, pdpb.SingleGroup: raftid.FirstRegion} {
		log, err := wal.Open(t.TempDir(), wal.Options{SegmentBytes: 1 << 20, OnFatal: func(err error) { t.Error(err) }})
		if err != nil {
			t.Fatal(err)
		}
		for i, tc := range []struct {
			setting string
			commit  uint64
			want    pdpb.Fence
		}{{"auth/authEnabled", 0, 1}, {"alarm/a", 0, 1}, {"alarm/b", 1, 0}, {"authUsers/root", 3, 4}} {
			event := order.Event{Kind: order.EventRaiseFence, Fence: pdpb.Fence(i + 1), Settings: []pdpb.Setting{{Name: tc.setting, Value: []byte{1}}}}
			data := (&pd.Entry{Cut: &order.CutProposal{Events: []order.Event{event}}}).Append(nil)
			if mode == pdpb.SingleGroup {
				command, _ := pd.NewSingle(pd.SingleConfig{}).Command(event)
				data = regionpb.EncodeMeta(command)
			}
			log.Group(group).Append(&wal.Record{
				Entries: []*raftpb.Entry{{Index: new(uint64(i + 1)), Term: new(uint64(1)), Data: data}},
				Hard:    &wal.HardState{Term: 1, Commit: tc.commit},
			})
			if got := readLoggedUsers(log, mode); got != (loggedUsers{fence: tc.want}) {
				t.Errorf("%v, after %s: got %+v, want fence %d", mode, tc.setting, got, tc.want)
			}
		}
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	}
}
