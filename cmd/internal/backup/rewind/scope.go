package rewind

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// scope protects the siblings of a prefix that names a key, or a directory without its final slash, as kube-apiserver's
// --etcd-prefix does. For the prefix /tenants/a, the key /tenants/ab is a sibling, and /tenants/ab/x is in a sibling directory.
type scope struct {
	prefix string
	// isName says that all siblings are protected. Otherwise the prefix is flat, like /jobs/build-.
	isName bool
	// Changes to siblings that the plan has found.
	sibling, inSiblingDirectory []byte
	// confined makes passes skip the protected keys.
	confined bool
}

// newScope takes a path that ends in a letter or digit as a name even if no key has it, as after a wrong target.
func newScope(o Options) scope {
	last, _ := utf8.DecodeLastRuneInString(o.Prefix)
	endsInName := strings.Contains(o.Prefix, "/") && (unicode.IsLetter(last) || unicode.IsDigit(last))
	return scope{prefix: o.Prefix, isName: endsInName || o.ExcludeSiblings, confined: o.ExcludeSiblings}
}

func (s *scope) directory() string { return strings.TrimSuffix(s.prefix, "/") + "/" }

func (s *scope) isSibling(key []byte) bool {
	return string(key) != s.prefix && !strings.HasPrefix(string(key), s.directory())
}

func (s *scope) isInSiblingDirectory(key []byte) bool {
	return strings.Contains(s.prefix, "/") && s.isSibling(key) && bytes.ContainsRune(key[len(s.prefix):], '/')
}

func (s *scope) observe(c change) {
	if s.excludes(c.key) {
		return
	}
	s.isName = s.isName || !s.isSibling(c.key)
	if c.differs() && s.sibling == nil && s.isSibling(c.key) {
		s.sibling = c.key
	}
	if c.differs() && s.inSiblingDirectory == nil && s.isInSiblingDirectory(c.key) {
		s.inSiblingDirectory = c.key
	}
}

// confine refuses a plan that changes a protected key.
func (s *scope) confine() error {
	s.confined = true
	key := s.inSiblingDirectory
	if key == nil && s.isName {
		key = s.sibling
	}
	if key == nil {
		return nil
	}
	return fmt.Errorf("the prefix %q would also change %q; pass %q for that directory, add --exclude-siblings for the key %[1]q too, "+
		"or add --include-siblings to restore all of the above", s.prefix, key, s.directory())
}

func (s *scope) excludes(key []byte) bool {
	return s.confined && (s.isName && s.isSibling(key) || s.isInSiblingDirectory(key))
}
