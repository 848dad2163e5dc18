// Package limit enforces quotas, rates and weights on key prefixes; see docs/design/limits.md.
//
// Limits are keys. A loop beside PD's leader reads them, scans the prefixes, and sends the result to the enforcer of
// every node. The table, the planner and the division of rates decide, and have no clock or goroutine. Requests wait
// for rates in gateway/admission.
package limit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/internal/base/keyset"
	"braid/cmd/internal/server/limit/limitpb"
	"braid/gateway"
)

// prefixMax bounds the bytes of a pattern and of what it matches. star ends a pattern that applies to each child.
const prefixMax, limitsMax, weightMax, star = keyset.PatternBytesMax, 4096, 100, "*/"

// base returns a pattern without its star.
func base(pattern string) string { return strings.TrimSuffix(pattern, star) }

func checkPattern(p string) error {
	switch b := base(p); {
	case strings.HasSuffix(p, "/") && (strings.Contains(b, "*") || b != "" && !strings.HasSuffix(b, "/")):
		return errors.New("a * must be the whole last segment of a pattern, as in /registry/*/")
	case strings.HasPrefix(p, gateway.LimitsPrefix):
		return errors.New("the limits themselves cannot be limited")
	}
	return keyset.CheckPattern(p)
}

func parseValues(data []byte) (*limitpb.Values, error) {
	v, d := &limitpb.Values{}, json.NewDecoder(bytes.NewReader(data))
	if d.DisallowUnknownFields(); !json.Valid(data) || d.Decode(v) != nil || min(v.Size, v.Rate, v.Weight) < 0 || max(v.Size, v.Rate, v.Weight) == 0 || v.Weight > weightMax {
		return &limitpb.Values{}, fmt.Errorf(`the value must be a JSON object with a positive whole "size", "rate" or "weight" (at most %d), and nothing else`, weightMax)
	}
	return v, nil
}

// parse turns the keys of the limits range into limits.
func parse(kvs []*mvccpb.KeyValue) *limitpb.ListResponse {
	list := &limitpb.ListResponse{}
	for _, kv := range kvs {
		pattern := string(kv.Key[len(gateway.LimitsPrefix):])
		v, err := parseValues(kv.Value)
		if err = cmp.Or(checkPattern(pattern), err); err != nil {
			list.Ignored = append(list.Ignored, fmt.Sprintf("%.*q: %v", 2*prefixMax, pattern, err))
		} else {
			list.Limits = append(list.Limits, &limitpb.Limit{Pattern: pattern, Values: v})
		}
	}
	return list
}

// rule is a limit in a table. Its counters outlast the table.
type rule struct {
	*limitpb.Limit
	*counters
}

type counters struct{ quotaRefusals, rateRefusals, rateWaits atomic.Int64 }

// table holds the rules by their base. Only their counters change.
type table map[string]struct{ literal, star *rule }

func (t table) add(r *rule) {
	b := base(r.Pattern)
	at := t[b]
	if b == r.Pattern {
		at.literal = r
	} else {
		at.star = r
	}
	t[b] = at
}

// match is a rule, which may be nil, and the prefix of a key that it applies to.
type match struct {
	*rule
	prefix []byte
}

type matches struct {
	size, rate match
	weight     int64
	longest    []byte
}

// match finds, for each value, the longest match that sets it. A literal beats a star.
func (t table) match(key []byte) (m matches) {
	if bytes.HasPrefix(key, []byte(gateway.LimitsPrefix)) {
		return m
	}
	var parent *rule
	for i, c := range key[:min(len(key), prefixMax)] {
		if i == 0 && c != '/' { // a leading slash ends no child
			parent = t[""].star
		}
		if c == '/' {
			at := t[string(key[:i+1])]
			m.apply(parent, key[:i+1])
			m.apply(at.literal, key[:i+1])
			parent = at.star
		}
	}
	return m
}

func (m *matches) apply(r *rule, prefix []byte) {
	if r == nil {
		return
	}
	if r.Values.Size > 0 {
		m.size = match{r, prefix}
	}
	if r.Values.Rate > 0 {
		m.rate = match{r, prefix}
	}
	m.weight, m.longest = cmp.Or(r.Values.Weight, m.weight), prefix
}
