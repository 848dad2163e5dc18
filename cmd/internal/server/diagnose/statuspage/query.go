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

// parseQuery leaves out what is invalid, and returns that as an error. A typo must not hide the cluster's health.
func parseQuery(values url.Values) (query, error) {
	q := query{order: orders[cmp.Or(values.Get("sort"), "key")], maxAge: refreshAge}
	var errs []error
	if q.order == nil {
		q.order = orders["key"]
		errs = append(errs, errors.New("sort must be key, size or load"))
	}
	number := func(name string) uint64 {
		n, err := strconv.ParseUint(cmp.Or(values.Get(name), "0"), 10, 64)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s must be a number", name))
			return 0
		}
		return n
	}
	q.first, q.last, q.page = number("first"), number("last"), number("page")
	prefix, err := parseKey(values.Get("prefix"))
	q.prefix = prefix
	if values.Has("cached") {
		q.maxAge = browseAge
	}
	return q, errors.Join(append(errs, err)...)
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
