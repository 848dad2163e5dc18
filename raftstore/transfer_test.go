package raftstore

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"braid/raftstore/raftmem"
	"braid/raftstore/raftwire"
)

// slowInstall is a machine whose snapshot is installed when release is closed.
type slowInstall struct {
	toy
	toySink
	release chan struct{}
}

func (s *slowInstall) Receive(SnapshotMeta) (SnapshotSink, error) { return s, nil }
func (s *slowInstall) Install() error                             { <-s.release; return nil }

// TestRemoveWaitsForInstall: whoever removes a replica discards its data next, so no snapshot may land later (X3).
func TestRemoveWaitsForInstall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := NewStore(StoreConfig{}), &slowInstall{release: make(chan struct{})}
		defer s.Close()
		if err := s.AddGroup(GroupConfig{ID: 7, Replica: 2, Uninitialized: true, Log: raftmem.NewLog(), Machine: m}); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			to, learner uint64
			want        error
		}{{3, 3, ErrUnknownGroup}, {2, 3, errUnwanted}, {2, 2, nil}} {
			header := raftwire.AppendMessage([]byte{raftwire.Version}, &raftpb.Message{
				Type: raftpb.MsgSnap.Enum(), From: new(uint64(1)), To: &c.to, Term: new(uint64(1)),
				Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
					Index: new(uint64(5)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{c.learner}},
				}},
			})
			if err := s.receiveSnapshot(t.Context(), 1, 7, header, strings.NewReader("state")); !errors.Is(err, c.want) {
				t.Errorf("snapshot %+v: %v", c, err)
			}
		}
		synctest.Wait()
		removed := make(chan error, 1)
		go func() { removed <- s.Remove(7) }()
		synctest.Wait()
		if len(removed) > 0 {
			t.Error("Remove returned during the installation")
		}
		close(m.release)
		if err := <-removed; err != nil || !m.closed {
			t.Errorf("Remove returned %v, sink closed: %v", err, m.closed)
		}
	})
}
