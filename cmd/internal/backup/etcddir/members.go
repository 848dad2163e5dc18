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

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// member is etcd's JSON record of a member, or the context of a configuration change.
type member struct {
	ID        uint64
	Name      string
	PeerURLs  []string
	IsPromote bool
}

func parseMember(record []byte) (m member, err error) {
	if len(record) == 0 {
		return m, nil
	}
	if err := json.Unmarshal(record, &m); err != nil {
		return m, fmt.Errorf("invalid member record: %w", err)
	}
	return m, nil
}

// Members returns the voters and learners, by id. An uncommitted addition counts; an uncommitted removal does not.
// etcd logs a change before it validates it, so an addition that it provably refused does not count either.
//
// records are the values of the database's members bucket. Before etcd 3.6 that bucket is not authoritative: it may
// list former members, or be empty after a restore. So it never adds a member.
func (l *Log) Members(records [][]byte) ([]pdpb.Store, error) {
	conf, index, err := l.confState()
	if err != nil {
		return nil, err
	}
	ids := map[uint64]bool{}
	for _, id := range slices.Concat(conf.GetVoters(), conf.GetLearners()) {
		ids[id] = true
	}
	stored := map[uint64]member{}
	for _, record := range records {
		m, err := parseMember(record)
		if err != nil {
			return nil, err
		}
		stored[m.ID] = m
	}
	_, maintained := stored[l.MemberID]
	known := maps.Clone(stored)
	urlTaken := func(m member) bool {
		for id := range ids {
			if id != m.ID && slices.ContainsFunc(known[id].PeerURLs, func(u string) bool { return slices.Contains(m.PeerURLs, u) }) {
				return true
			}
		}
		return false
	}
	for _, e := range l.confChanges {
		var change raftpb.ConfChange
		if err := proto.Unmarshal(e.Data, &change); err != nil {
			return nil, fmt.Errorf("WAL entry %d: %w", e.GetIndex(), err)
		}
		m, err := parseMember(change.Context)
		if err != nil {
			return nil, fmt.Errorf("WAL entry %d: %w", e.GetIndex(), err)
		}
		id, taken := change.GetNodeId(), urlTaken(m)
		if len(m.PeerURLs) > 0 && !taken {
			known[m.ID] = m
		}
		switch kind := change.GetType(); {
		case e.GetIndex() <= index, m.IsPromote:
		case kind == raftpb.ConfChangeAddNode, kind == raftpb.ConfChangeAddLearnerNode:
			// The bucket shows the outcome of an applied addition. Any other is refused if its URL is in use.
			_, accepted := stored[id]
			if applied := e.GetIndex() <= l.applied; accepted || !taken && (!applied || !maintained) {
				ids[id] = true
			}
		case kind == raftpb.ConfChangeRemoveNode && e.GetIndex() <= l.committed():
			delete(ids, id)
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
