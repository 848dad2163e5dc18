package rewind

import (
	"bytes"
	"fmt"
	"strings"
)

// scope protects the siblings of a prefix that lacks its final slash, as kube-apiserver's --etcd-prefix does. For the
// prefix /tenants/a, the key /tenants/ab is a sibling, and /tenants/ab/x is in a sibling directory.
type scope struct {
	prefix string
	// What the plan has found: a key below the prefix and a slash, and changes to siblings.
	isDirectory                 bool
	sibling, inSiblingDirectory []byte
	// confined makes later passes skip the protected keys.
	confined bool
}

func (s *scope) directory() string { return strings.TrimSuffix(s.prefix, "/") + "/" }

func (s *scope) isSibling(key []byte) bool {
	return string(key) != s.prefix && !strings.HasPrefix(string(key), s.directory())
}

func (s *scope) isInSiblingDirectory(key []byte) bool {
	return strings.Contains(s.prefix, "/") && s.isSibling(key) && bytes.ContainsRune(key[len(s.prefix):], '/')
}

func (s *scope) observe(c change) {
	s.isDirectory = s.isDirectory || strings.HasPrefix(string(c.key), s.directory())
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
	if key == nil && s.isDirectory {
		key = s.sibling
	}
	if key == nil {
		return nil
	}
	return fmt.Errorf("the prefix %q would also change %q; pass %q, or add --include-siblings to restore all of the above", s.prefix, key, s.directory())
}

func (s *scope) excludes(key []byte) bool {
	return s.confined && (s.isDirectory && s.isSibling(key) || s.isInSiblingDirectory(key))
}
