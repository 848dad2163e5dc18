package statuspage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/usageview"
)

// query selects the regions of a view.
type query struct {
	prefix      []byte
	first, last uint64 // region ids; ignored if there is no such region any more
	order       func(a, b region) int
	page        uint64
	maxAge      time.Duration
}

var orders = map[string]func(a, b region) int{
	"key":  func(region, region) int { return 0 },
	"size": func(a, b region) int { return cmp.Compare(b.bytes, a.bytes) },
	"load": func(a, b region) int { return cmp.Compare(b.load, a.load) },
}

func parseQuery(values url.Values) (q query, err error) {
	if q.order = orders[cmp.Or(values.Get("sort"), "key")]; q.order == nil {
		return q, errors.New("sort must be key, size or load")
	}
	for name, n := range map[string]*uint64{"first": &q.first, "last": &q.last, "page": &q.page} {
		if *n, err = strconv.ParseUint(cmp.Or(values.Get(name), "0"), 10, 64); err != nil {
			return q, fmt.Errorf("%s must be a number", name)
		}
	}
	if q.prefix, err = usageview.ParsePrefix(values.Get("prefix")); err != nil {
		return q, err
	}
	q.maxAge = refreshAge
	if values.Has("cached") {
		q.maxAge = browseAge
	}
	return q, nil
}

// selection returns the regions that can hold keys with the prefix, from first through last.
func (s *snapshot) selection(q query) []*doctorpb.Group {
	from := s.Find(q.prefix)
	if from < 0 {
		return nil
	}
	to := from + 1
	for to < len(s.Regions) && bytes.HasPrefix(s.Regions[to].StartKey, q.prefix) {
		to++
	}
	groups := s.Regions[from:to]
	if i := slices.IndexFunc(groups, func(g *doctorpb.Group) bool { return g.Id == q.first }); i >= 0 {
		groups = groups[i:]
	}
	if i := slices.IndexFunc(groups, func(g *doctorpb.Group) bool { return g.Id == q.last }); i >= 0 {
		groups = groups[:i+1]
	}
	return groups
}
