package integrity

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// pdCopy reads a permission, the fence, a region's epoch and the version, one character each.
func pdCopy(word string) *order.Directory {
	return &order.Directory{
		Settings: []pdpb.Setting{{Name: "role", Value: []byte(word[:1])}}, Fence: pdpb.Fence(word[1]),
		Regions: []pdpb.Descriptor{{Epoch: uint64(word[2])}}, Version: uint64(word[3]),
	}
}

func TestPDStateIsComparedAtOnePosition(t *testing.T) {
	const match, incomplete, different = integritypb.RegionResult_MATCH, integritypb.RegionResult_INCOMPLETE, integritypb.RegionResult_DIFFERENT
	// A member is its copies, - if it is down, or old if it runs release 0.9.
	for members, want := range map[string]struct {
		result integritypb.RegionResult_Result
		detail string
	}{
		"a1x1":                {match, ""},
		"a1x1 a1x1 a1x1,a1x1": {match, ""},
		"a1x1 a1x1 a1y2":      {incomplete, ""},
		"b2x2 b2x2 a1x1":      {incomplete, ""},
		"a1x1 a1x1 old -":     {incomplete, ""},
		"a1x1 a1x1 b1x1":      {different, "settings differ"},
		"a1x1 a1x1 b1y2 old":  {different, "1 and 2: "},
		"a1x1 a1x1,b1x1":      {different, "settings differ"},
		"a1x1 a1y1":           {different, "regions and members differ"},
	} {
		words := strings.Fields(members)
		c := peercalltest.New(t, len(words))
		states := map[raftid.StoreID]*pdState{}
		for i, word := range words {
			id := raftid.StoreID(i + 1)
			states[id] = &pdState{peers: c.Endpoints[id], nameOf: raftid.StoreID.String, logger: zap.NewNop(), copies: func() (copies []*order.Directory) {
				for text := range strings.SplitSeq(word, ",") {
					copies = append(copies, pdCopy(text))
				}
				return copies
			}}
			c.Down[id] = word == "-"
			if word != "old" {
				pdDigestCall.Handle(c.Endpoints[id], states[id].serve)
			}
		}
		states[1].note("an earlier difference", []raftid.StoreID{1, 3}, nil)
		got := states[1].compare(t.Context())
		// In the incomplete cases, member 3 is not compared, so the earlier difference stays open.
		if got.Result != want.result || !strings.Contains(got.Detail, want.detail) || (states[1].finding() == "") != (want.result == match) {
			t.Errorf("%s: got %v, and the finding %q", members, got, states[1].finding())
		}
	}
}

// Other releases compare their hashes with these.
func TestPDDigestIsStable(t *testing.T) {
	d := pdCopy("a1x1")
	d.Settings = append(d.Settings, pdpb.Setting{Name: "enabled"})
	d.Regions[0].Peers = []pdpb.Peer{{Replica: 2, Store: 7, Role: pdpb.Learner}, {Replica: 1, Store: 8}}
	d.Cluster = &pdpb.Cluster{Level: 2, Replicas: 3, Removed: []raftid.StoreID{9}, Members: []pdpb.Member{{Store: pdpb.Store{ID: 7}, Started: true}}}
	digest := digestPD(d)
	if got := fmt.Sprintf("%.8x %.8x", digest.Settings, digest.Directory); got != "c3678cb691024cfc 3296c1de87f23063" {
		t.Errorf("got %s", got)
	}
}
