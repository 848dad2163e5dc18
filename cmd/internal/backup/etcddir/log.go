package etcddir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// ErrNoWAL reports a directory without WAL files.
var ErrNoWAL = errors.New("found no WAL files")

// Log is what an import needs from etcd's WAL.
type Log struct {
	ClusterID, MemberID uint64

	dir         Dir
	applied     uint64 // the database's consistent index
	state       raftpb.HardState
	lastIndex   uint64
	snapshots   []*walpb.Snapshot
	confChanges []*raftpb.Entry
	tail        []*raftpb.Entry // after applied
	crc         uint32          // at the end of the previous file
}

// ReadLog scans the WAL. It keeps in memory only the entries after applied, and the configuration changes.
func (d Dir) ReadLog(ctx context.Context, applied uint64) (*Log, error) {
	names, err := fileutil.ReadDir(d.walDir(), fileutil.WithExt(".wal"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// Braid's own segments may share a --wal-dir with etcd's.
	names = slices.DeleteFunc(names, func(name string) bool {
		_, err := fmt.Sscanf(name, "%016x-%016x.wal", new(uint64), new(uint64))
		return err != nil
	})
	if len(names) == 0 {
		return nil, fmt.Errorf("%w in %s", ErrNoWAL, d.walDir())
	}
	l := &Log{dir: d, applied: applied}
	for i, name := range names {
		path := filepath.Join(d.walDir(), name)
		err := l.readFile(ctx, path)
		torn := i == len(names)-1 && errors.Is(err, io.ErrUnexpectedEOF) // never synced; etcd drops it too
		if err != nil && !torn {
			return nil, fmt.Errorf("failed to read %s: %w", path, err)
		}
	}
	return l, l.check()
}

func (l *Log) check() error {
	if l.MemberID == 0 {
		return errors.New("the WAL has no metadata record")
	}
	next := l.applied + 1
	for _, e := range l.tail {
		if e.GetIndex() != next {
			break
		}
		next++
	}
	if next <= max(l.lastIndex, l.state.GetCommit()) {
		return fmt.Errorf("the database is at index %d and the WAL lacks entry %d", l.applied, next)
	}
	return nil
}

func (l *Log) readFile(ctx context.Context, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	dec := wal.NewDecoder(fileutil.NewFileReader(f))
	for ctx.Err() == nil {
		var rec walpb.Record
		switch err := dec.Decode(&rec); {
		case errors.Is(err, io.EOF):
			l.crc = dec.LastCRC()
			return nil
		case err != nil:
			return err
		case rec.GetType() != wal.CrcType:
			if err := l.add(&rec); err != nil {
				return err
			}
		case l.crc != 0 && rec.GetCrc() != l.crc:
			return wal.ErrCRCMismatch
		default:
			dec.UpdateCRC(rec.GetCrc())
		}
	}
	return ctx.Err()
}

func (l *Log) add(rec *walpb.Record) error {
	switch rec.GetType() {
	case wal.MetadataType:
		var m pb.Metadata
		err := proto.Unmarshal(rec.Data, &m)
		l.ClusterID, l.MemberID = m.GetClusterID(), m.GetNodeID()
		return err
	case wal.StateType:
		return proto.Unmarshal(rec.Data, &l.state)
	case wal.SnapshotType:
		s := &walpb.Snapshot{}
		l.snapshots = append(l.snapshots, s)
		return proto.Unmarshal(rec.Data, s)
	case wal.EntryType:
		e := &raftpb.Entry{}
		if err := proto.Unmarshal(rec.Data, e); err != nil {
			return err
		}
		// An entry replaces those with the same or a higher index.
		l.lastIndex, l.tail, l.confChanges = e.GetIndex(), before(l.tail, e.GetIndex()), before(l.confChanges, e.GetIndex())
		if e.GetIndex() > l.applied {
			l.tail = append(l.tail, e)
		}
		if e.GetType() == raftpb.EntryConfChange {
			l.confChanges = append(l.confChanges, e)
		}
		return nil
	}
	return fmt.Errorf("unknown record type %d", rec.GetType())
}

func before(entries []*raftpb.Entry, index uint64) []*raftpb.Entry {
	for len(entries) > 0 && entries[len(entries)-1].GetIndex() >= index {
		entries = entries[:len(entries)-1]
	}
	return entries
}

// committed is a lower bound of the commit index, which etcd does not sync on every change.
func (l *Log) committed() uint64 { return max(l.applied, l.state.GetCommit()) }

// DropUncommitted discards the entries that are not known to be committed. A sole member must keep them: it may
// have acknowledged them.
func (l *Log) DropUncommitted() { l.tail = before(l.tail, l.committed()+1) }

// Term returns the member's last Raft term.
func (l *Log) Term() uint64 { return l.state.GetTerm() }

// Unapplied returns the number of entries that the database lacks.
func (l *Log) Unapplied() int { return len(l.tail) }

// FreshlyRestored reports whether the WAL is as "etcdutl snapshot restore" wrote it: one entry for each member, and
// a snapshot after them. The directories of all members then hold the same data.
func (l *Log) FreshlyRestored() bool {
	return l.lastIndex > 0 && l.lastIndex == uint64(len(l.confChanges)) && l.snapshot().GetIndex() == l.lastIndex
}

// snapshot returns the newest committed snapshot record, or nil.
func (l *Log) snapshot() *walpb.Snapshot {
	for _, s := range slices.Backward(l.snapshots) {
		if s.GetIndex() <= l.committed() {
			return s
		}
	}
	return nil
}
