package etcddir

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// member is etcd's JSON record of a member.
type member struct {
	ID       uint64
	Name     string
	PeerURLs []string
}

// Members returns the voters and learners, by id. An uncommitted addition counts; an uncommitted removal does not.
//
// records are the values of the database's members bucket. They supply only names and URLs, which may be missing:
// before etcd 3.6 that bucket is not authoritative.
func (l *Log) Members(records [][]byte) ([]pdpb.Store, error) {
	conf, index, err := l.confState()
	if err != nil {
		return nil, err
	}
	ids := map[uint64]bool{}
	for _, id := range slices.Concat(conf.GetVoters(), conf.GetLearners()) {
		ids[id] = true
	}
	records = slices.Clone(records)
	for _, e := range l.confChanges {
		var change raftpb.ConfChange
		if err := proto.Unmarshal(e.Data, &change); err != nil {
			return nil, fmt.Errorf("WAL entry %d: %w", e.GetIndex(), err)
		}
		if len(change.Context) > 0 {
			records = append(records, change.Context)
		}
		switch kind := change.GetType(); {
		case e.GetIndex() <= index:
		case kind == raftpb.ConfChangeAddNode, kind == raftpb.ConfChangeAddLearnerNode:
			ids[change.GetNodeId()] = true
		case kind == raftpb.ConfChangeRemoveNode && e.GetIndex() <= l.committed():
			delete(ids, change.GetNodeId())
		}
	}
	known := map[uint64]member{}
	for _, data := range records {
		var m member
		if err := json.Unmarshal(data, &m); err != nil {
			return nil, fmt.Errorf("invalid member record: %w", err)
		}
		if len(m.PeerURLs) > 0 { // a promotion has none
			known[m.ID] = m
		}
	}
	var members []pdpb.Store
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		members = append(members, pdpb.Store{ID: raftid.StoreID(id), Name: known[id].Name, PeerURLs: known[id].PeerURLs})
	}
	return members, nil
}

// confState returns the Raft configuration at the newest snapshot, and the snapshot's index.
func (l *Log) confState() (*raftpb.ConfState, uint64, error) {
	s := l.snapshot()
	if s == nil {
		return nil, 0, errors.New("the WAL has no snapshot record")
	}
	if s.GetIndex() == 0 || s.ConfState != nil {
		return s.ConfState, s.GetIndex(), nil
	}
	// etcd 3.4 stores the configuration only in the snapshot file.
	path := filepath.Join(l.dir.Member(), "snap", fmt.Sprintf("%016x-%016x.snap", s.GetTerm(), s.GetIndex()))
	file, err := snap.Read(zap.NewNop(), path)
	if err != nil {
		return nil, 0, fmt.Errorf("failed to read %s: %w", path, err)
	}
	return file.GetMetadata().GetConfState(), s.GetIndex(), nil
}
