package integrity

import (
	"fmt"
	"strings"
	"testing"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// responses reads a word per store: the hash of the versions, then optionally that of the records and the item. - is
// no response, and + marks a learner. A final ' marks a copy, ? an unknown origin, and ~ trust for the keys only.
func responses(words string) (*pdpb.Descriptor, digests) {
	marks := map[byte]integritypb.Trust{'\'': integritypb.Trust_COPIED, '?': integritypb.Trust_UNKNOWN, '~': integritypb.Trust_KEYS}
	d, got := &pdpb.Descriptor{}, digests{}
	for i, word := range strings.Fields(words) {
		p := pdpb.Peer{Store: raftid.StoreID(i + 1)}
		if word[0] == '+' {
			word, p.Role = word[1:], pdpb.Learner
		}
		d.Peers = append(d.Peers, p)
		trust := integritypb.Trust_FULL
		if marked, ok := marks[word[len(word)-1]]; ok {
			word, trust = word[:len(word)-1], marked
		}
		if word != "-" {
			got[p.Store] = &integritypb.DigestResponse{Versions: []byte(word[:1]), Trust: trust}
		}
		if len(word) == 3 {
			got[p.Store].Records, got[p.Store].Item = []byte(word[1:2]), uint64(word[2])
		}
	}
	return d, got
}

func summarize(v verdict) string {
	switch {
	case len(v.outliers) > 0:
		var stores []uint64
		for _, s := range v.outliers {
			stores = append(stores, uint64(s))
		}
		return fmt.Sprint(stores)
	case v.conflict && v.allVoters:
		return "alarm"
	case v.differs:
		return "undecided"
	case v.majority:
		return "agreed"
	}
	return "unknown"
}

func TestJudge(t *testing.T) {
	for words, want := range map[string]string{
		"a": "agreed", "a a a": "agreed", "a a -": "agreed", "a - -": "unknown", "a? a' a'": "agreed",
		"b a a": "[1]", "a b a c a": "[2 4]",
		"a b": "alarm", "a b c": "alarm", "a b -": "undecided", "a a b - -": "undecided",
		"a b - +a": "undecided", "a a a +b": "[4]", "a +b +b": "[2 3]", "a - - +b": "undecided",
		"ax1 ax1 ay1": "[3]", "ax1 ax1 ay2": "agreed", "ax1 ay1 a": "agreed",

		"a a' b": "undecided", "a a? b": "undecided", "a? a? b?": "undecided", "a a' a' b b": "undecided",
		"a a' +b": "undecided", "a a' b +a": "undecided",
		"a a b'": "[3]", "a a b?": "[3]", "a a a' b b'": "[4 5]", "b a a +b'": "[1 4]",
		"a a~ b": "[3]", "ax1 ax1~ ay1": "undecided", "ax1 ax1~ by1": "[3]",
	} {
		d, got := responses(words)
		if v := summarize(judge(d, got, 0)); v != want {
			t.Errorf("%s: %s, want %s", words, v, want)
		}
	}
}

func TestJudgeKeepsTheNamedMember(t *testing.T) {
	for words, want := range map[string]string{
		"b a a'": "[2 3]", "a b c": "[2 3]", "a a' b": "[3]", "a a a": "agreed", "- a b": "undecided", "- a a b a": "undecided",
	} {
		d, got := responses(words)
		if v := summarize(judge(d, got, 1)); v != want {
			t.Errorf("%s: %s, want %s", words, v, want)
		}
	}
}

func TestTrustThatACopyEarns(t *testing.T) {
	const none, keys, full = integritypb.Trust_UNKNOWN, integritypb.Trust_KEYS, integritypb.Trust_FULL
	for words, want := range map[string]integritypb.Trust{
		"a' a a": keys, "ax1' ax1 ax1": full, "a' a? a?": keys, "a' a a b b": keys,
		"a' a -": none, "a' a b": none, "b' a a": none, "a' a +b": none,
	} {
		d, got := responses(words)
		x := comparison{verdict: judge(d, got, 0)}
		if trust := x.earned(1); trust != want {
			t.Errorf("%s: %v, want %v", words, trust, want)
		}
	}
}
