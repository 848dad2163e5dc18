package raftstore

import "braid/internal/raftid"

// Wake calls the machine's Work soon.
func (s *Store) Wake(id raftid.GroupID) {
	if r := s.replica(id); r != nil {
		r.post(func(m *mail) { m.in.Work = true })
	}
}
