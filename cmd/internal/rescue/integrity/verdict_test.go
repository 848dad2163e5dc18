package integrity

import (
	"reflect"
	"strings"
	"testing"

	"braid/cmd/internal/rescue/integrity/integritypb"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

func TestJudge(t *testing.T) {
	agreed := func(outliers ...raftid.StoreID) verdict { return verdict{majority: true, outliers: outliers} }
	conflict := verdict{conflict: true}
	// A word per store: the hash of the versions, then optionally that of the records and the item. - is no response,
	// and + marks a learner.
	for responses, want := range map[string]verdict{
		"a": agreed(), "a a a": agreed(), "a a -": agreed(), "a - -": {},
		"b a a": agreed(1), "a b a c a": agreed(2, 4),
		"a b": conflict, "a b c": conflict, "a b -": conflict, "a a b - -": conflict,
		"a b - +a": conflict, "a a a +b": agreed(4), "a +b +b": agreed(2, 3), "a - - +b": {},
		"ax1 ax1 ay1": agreed(3), "ax1 ax1 ay2": agreed(), "ax1 ay1 a": agreed(),
	} {
		d, got := &pdpb.Descriptor{}, digests{}
		for i, word := range strings.Fields(responses) {
			p := pdpb.Peer{Store: raftid.StoreID(i + 1)}
			if word[0] == '+' {
				word, p.Role = word[1:], pdpb.Learner
			}
			d.Peers = append(d.Peers, p)
			if word != "-" {
				got[p.Store] = &integritypb.DigestResponse{Versions: []byte(word[:1])}
			}
			if len(word) == 3 {
				got[p.Store].Records, got[p.Store].Item = []byte(word[1:2]), uint64(word[2])
			}
		}
		if v := judge(d, got); !reflect.DeepEqual(v, want) {
			t.Errorf("%s: %+v, want %+v", responses, v, want)
		}
	}
}
