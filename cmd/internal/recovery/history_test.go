package recovery

import (
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

// After a dropped early cut, the next one can give the same numbers to another leader's entry at the same index (Y9).
func TestEarlyCutDoesNotExplainAnotherTerm(t *testing.T) {
	s := newStory()
	s.orderEarly(2, put("c", 0))
	reader, err := wal.OpenReader(filepath.Join(s.write(t, disk{}), datadir.WALDir), wal.Options{})
	must(t, err)
	defer func() { must(t, reader.Close()) }()
	log := reader.Group(raftid.PDGroup)
	h, err := readHistory(t.Context(), log, log.LastIndex())
	must(t, err)
	committed := h.machine.Core().Mark()
	must(t, h.settle(nil))
	for term, want := range map[uint64]bool{2: true, 3: false} {
		p := region.Position{Descriptor: pdpb.Descriptor{ID: 2}, Item: 4, Cut: 6, Upto: 13, UptoTerm: term, Revision: 5}
		if got := h.explains(committed, nil, []region.Position{p}); got != want {
			t.Errorf("explains an entry of term %d: %v, want %v", term, got, want)
		}
	}
}

// Y9: the log ends with an early cut of entry 13 of region 2, which would get revision 5.
func TestSettleUndecidedEarlyCut(t *testing.T) {
	s := newStory()
	s.orderEarly(2, put("c", 0))
	for _, tc := range []struct {
		name        string
		index, upto uint64
		want        mvcc.Revision
	}{
		{"the replica is behind", 12, 12, 5},
		{"it has applied the entry", 13, 13, 5},
		{"it has applied a silent entry instead", 13, 12, 4},
	} {
		h := emptyHistory()
		h.replay = pd.Replay{Machine: h.machine, OnCut: func(*order.CutResult) {}}
		for _, e := range s.logs[raftid.PDGroup] {
			must(t, h.replay.Add(e))
		}
		must(t, h.settle([]region.Position{{Descriptor: s.regions[0], Index: tc.index, Upto: tc.upto}}))
		if got := h.newest(); got != tc.want {
			t.Errorf("%s: revision %d, want %d", tc.name, got, tc.want)
		}
	}
}
