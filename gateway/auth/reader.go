package auth

import etcdauth "go.etcd.io/etcd/server/v3/auth"

// CheckRead returns an error unless a user may read a range by this node's settings. It is for a request that has been
// authenticated and permitted, and outlasts that check. The name is empty if authentication was off then.
func (s *Store) CheckRead(user string, key, end []byte) error {
	v := s.current()
	if v.on && user == "" {
		return etcdauth.ErrUserEmpty
	}
	return v.IsRangePermitted(&etcdauth.AuthInfo{Username: user, Revision: v.Revision()}, key, end)
}
