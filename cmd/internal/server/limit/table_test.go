package limit

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/internal/server/limit/limitpb"
	"braid/gateway"
)

func randomPath(r *rand.Rand, segments int) string {
	path := []string{"", "/"}[r.IntN(2)]
	for range segments {
		path += []string{"a/", "b/", "ab/"}[r.IntN(3)]
	}
	return path
}

func randomKey(r *rand.Rand) string {
	return randomPath(r, r.IntN(4)) + []string{"k", "l", "\xff/k"}[r.IntN(3)]
}

// randomLimits returns nested limits in the order of their patterns.
func randomLimits(r *rand.Rand, n int) (limits []*limitpb.Limit) {
	for range n {
		pattern := randomPath(r, r.IntN(3)) + []string{star, "a/", "b/"}[r.IntN(3)]
		some := func(n int64) int64 { return min(r.Int64N(3), 1) * (1 + r.Int64N(n)) }
		limits = append(limits, &limitpb.Limit{Pattern: pattern, Values: &limitpb.Values{Size: some(3000), Rate: some(100), Weight: some(weightMax)}})
	}
	slices.SortStableFunc(limits, func(a, b *limitpb.Limit) int { return strings.Compare(a.Pattern, b.Pattern) })
	return slices.CompactFunc(limits, func(a, b *limitpb.Limit) bool { return a.Pattern == b.Pattern })
}

// modelMatch tries every limit that sets a value.
func modelMatch(limits []*limitpb.Limit, key string, value func(*limitpb.Values) int64) (best *limitpb.Limit, prefix string) {
	for _, l := range limits {
		p, each := strings.CutSuffix(l.Pattern, star)
		rest, ok := strings.CutPrefix(key, p)
		if child, _, complete := strings.Cut(rest, "/"); each {
			ok, p = ok && complete && p+child != "", p+child+"/"
		}
		if ok && value(l.Values) > 0 && (len(p) > len(prefix) || len(p) == len(prefix) && !each) {
			best, prefix = l, p
		}
	}
	return best, prefix
}

func TestMatchAgreesWithModel(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		limits, rules := randomLimits(r, 10), table{}
		for _, l := range limits {
			rules.add(&rule{Limit: l})
		}
		for range 50 {
			key := randomKey(r)
			m := rules.match([]byte(key))
			check := func(got match, value func(*limitpb.Values) int64) {
				if want, prefix := modelMatch(limits, key, value); string(got.prefix) != prefix || want != nil && got.Limit != want {
					t.Fatalf("seed %d: %q matches %q, want %q of %v", seed, key, got.prefix, prefix, want)
				}
			}
			check(m.size, (*limitpb.Values).GetSize)
			check(m.rate, (*limitpb.Values).GetRate)
			weighted, _ := modelMatch(limits, key, (*limitpb.Values).GetWeight)
			_, longest := modelMatch(limits, key, func(*limitpb.Values) int64 { return 1 })
			if m.weight != weighted.GetValues().GetWeight() || string(m.longest) != longest {
				t.Fatalf("seed %d: %q has weight %d and flow %q, want %v and %q", seed, key, m.weight, m.longest, weighted, longest)
			}
		}
	}
}

func TestLimitsAreNotLimited(t *testing.T) {
	rules := table{}
	rules.add(&rule{Limit: &limitpb.Limit{Pattern: star, Values: &limitpb.Values{Size: 1}}})
	if rules.match([]byte(gateway.LimitsPrefix+star)).size.rule != nil || rules.match([]byte("__braid/other")).size.rule == nil {
		t.Error("only the limits must be exempt")
	}
}

func TestParseNamesMalformedLimits(t *testing.T) {
	read := func(pattern, value string) *limitpb.ListResponse {
		return parse([]*mvccpb.KeyValue{{Key: []byte(gateway.LimitsPrefix + pattern), Value: []byte(value)}})
	}
	for _, pattern := range []string{"/", star, "/*/", "a/", "/a b/ü/*/"} {
		if got := read(pattern, `{"size":1,"rate":2,"weight":3}`); len(got.Limits) != 1 || got.Limits[0].Values.Size != 1 || got.Limits[0].Values.Rate != 2 || got.Limits[0].Values.Weight != 3 {
			t.Errorf("%q: %v", pattern, got)
		}
	}
	ignored := func(pattern, value string) {
		if got := read(pattern, value); len(got.Limits) != 0 || len(got.Ignored) != 1 || strings.ContainsAny(got.Ignored[0], "\x1b\n\u202e") {
			t.Errorf("%q = %q: %v", pattern, value, got)
		}
	}
	for _, pattern := range []string{"", "/a", "/a/*", "/a*/", "/*/a/", "/*/*/", "/**/", `/\xff/`, "/\xff/", "/\x1b[2J/", "/\u202e/", strings.Repeat("a/", prefixMax), gateway.LimitsPrefix} {
		ignored(pattern, `{"size":1}`)
	}
	for _, value := range []string{"", "5", "null", "{}", `{"size":"1GiB"}`, `{"size":1.5}`, `{"size":-1,"rate":1}`, `{"size":1,"rtae":1}`, `{"weight":101}`, `{"size":1}x`, `{"size":1e30}`} {
		ignored("/a/", value)
	}
}

func TestSetChecksItsFlags(t *testing.T) {
	for name, values := range map[string][]string{"size": {"", "0", "-1", "1,5GB", "big", "9EiB"}, "rate": {"", "0", "1.5", "2k"}, "weight": {"0", "101"}} {
		for _, value := range values {
			if _, err := Set("/a/", map[string]string{name: value}); err == nil || !strings.Contains(err.Error(), "--"+name) {
				t.Errorf("--%s=%s: %v", name, value, err)
			}
		}
	}
	if _, err := Set("/a/", map[string]string{"endpoints": "x"}); err == nil {
		t.Error("a change of nothing is accepted")
	}
}
