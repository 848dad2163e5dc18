package toetcd

import (
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/mvcc"
)

// prefix is the value of one flag.
type prefix struct {
	flag    string // as it is printed
	span    mvcc.Span
	matched bool // by a live key
}

func newPrefix(flag string, bytes []byte) *prefix {
	p := &prefix{flag: flag, span: mvcc.Span{Start: bytes}}
	if end := clientv3.GetPrefixRangeEnd(string(bytes)); end != "\x00" {
		p.span.End = []byte(end)
	}
	return p
}

// selection is the keys that have an included prefix, or any if there is none, and no excluded one.
type selection struct{ include, exclude []*prefix }

func (s *selection) contains(key []byte) bool {
	has := func(p *prefix) bool { return p.span.Contains(key) }
	return (len(s.include) == 0 || slices.ContainsFunc(s.include, has)) && !slices.ContainsFunc(s.exclude, has)
}

// overlaps reports whether a span must be read. It ignores the exclusions, so that unmatched is right about them.
func (s *selection) overlaps(span mvcc.Span) bool {
	return len(s.include) == 0 || slices.ContainsFunc(s.include, func(p *prefix) bool { return !p.span.Intersect(span).Empty() })
}

// observe notes the prefixes of a live key.
func (s *selection) observe(key []byte) {
	for _, list := range [...][]*prefix{s.include, s.exclude} {
		for _, p := range list {
			p.matched = p.matched || p.span.Contains(key)
		}
	}
}

// unmatched returns the flags that had no effect, and so may be mistyped.
func (s *selection) unmatched() (flags []string) {
	for _, p := range slices.Concat(s.include, s.exclude) {
		if !p.matched {
			flags = append(flags, p.flag)
		}
	}
	return flags
}
