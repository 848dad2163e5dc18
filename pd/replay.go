package pd

import (
	"go.etcd.io/raft/v3/raftpb"

	"braid/raftstore/reconfig"
)

// ApplyEntry applies any committed entry of pd's Raft log. After an error the caller must stop.
func (m *Machine) ApplyEntry(e *raftpb.Entry) (Result, error) {
	_, res, err := m.applyEntry(e)
	return res, err
}

// applyEntry also returns the decoded entry; nil for an empty one or a configuration change.
func (m *Machine) applyEntry(e *raftpb.Entry) (*Entry, Result, error) {
	if e.GetType() != raftpb.EntryNormal {
		d, err := reconfig.Decode(e)
		if err == nil {
			m.setPeers(d)
		}
		return nil, Result{}, err
	}
	if len(e.GetData()) == 0 {
		return nil, Result{}, nil
	}
	entry, err := DecodeEntry(e.GetData())
	if err != nil {
		return nil, Result{}, err
	}
	return entry, m.apply(entry), nil
}
