package raftstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/raftstore/raftwire"
)

// errUnwanted refuses a snapshot that is of no use at the receiver now.
var errUnwanted = errors.New("raftstore: snapshot is not wanted")

// errBusy refuses a snapshot because too many are on their way.
var errBusy = errors.New("raftstore: too many snapshots at once")

// copyPatienceTicks is for how long a slot is kept for a group that waits. Its receiver's responses to heartbeats make it
// ask at every tick, unless they are late.
const copyPatienceTicks = 3

// acquireSnapshot is called by the group's owner.
func (s *Store) acquireSnapshot(g *Group) bool {
	need := needOfCopy(g)
	s.out.Lock()
	sized := s.out.waiting[g.cfg.ID].need == forQuorum
	s.out.Unlock()
	var size uint64
	if need == forQuorum && !sized && g.cfg.StateBytes != nil {
		size = g.cfg.StateBytes() // it may read the disk
	}
	s.out.Lock()
	defer s.out.Unlock()
	return s.out.acquire(g.cfg.ID, need, size, time.Now())
}

func (s *Store) releaseSnapshot() {
	s.out.Lock()
	defer s.out.Unlock()
	s.out.release()
}

// sendSnapshot streams pinned state in a goroutine of its own; their number is bounded by the
// slots that the groups acquired.
func (s *Store) sendSnapshot(r *replica, snap OutgoingSnapshot) {
	to := raftid.ReplicaID(snap.Message.GetTo())
	ended := s.copies.add(Copy{r.id, to, needOfCopy(r.group) == forQuorum})
	finish := func(err error) {
		ended()
		if cerr := snap.Source.Close(); err == nil {
			err = cerr
		}
		if !r.urgent {
			s.releaseSnapshot()
		}
		if err != nil {
			s.stats.snapshotsFailed.Add(1)
			level := zap.InfoLevel
			if strings.Contains(err.Error(), errBusy.Error()) { // the receiver's back-pressure, which arrives as text
				level = zap.DebugLevel
			}
			s.log.Log(level, "failed to send a Raft snapshot", zap.Uint64("group", uint64(r.id)), zap.Uint64("to", uint64(to)), zap.Error(err))
		} else {
			s.stats.snapshotsSent.Add(1)
		}
		r.post(func(m *mail) { m.in.Sent = append(m.in.Sent, SnapshotSent{To: to, OK: err == nil}) })
	}
	store, ok := r.group.StoreOf(to)
	if !ok || s.cfg.Transport == nil {
		finish(fmt.Errorf("raftstore: no store is known for replica %d", to))
		return
	}
	snap.Source.SnapshotSource = compressedSource{snap.Source.SnapshotSource}
	header := raftwire.AppendMessage([]byte{compressedTag, raftwire.Version}, snap.Message)
	if !s.task(func() {
		finish(s.cfg.Transport.SendSnapshot(r.ctx, store, r.id, header, func(w io.Writer) error {
			return snap.Source.WriteTo(r.ctx, r.throttle(w, s.outRate))
		}))
	}) {
		finish(ErrClosed)
	}
}

// receiveSnapshot stages an incoming snapshot on the stream's goroutine and hands it to the
// group.
func (s *Store) receiveSnapshot(_ context.Context, from raftid.StoreID, group raftid.GroupID, header []byte, in io.Reader) error {
	// Release 0.9 does not compress a snapshot that precedes its first handshake with this store.
	header, compressed := bytes.CutPrefix(header, []byte{compressedTag})
	if len(header) == 0 || header[0] != raftwire.Version {
		return fmt.Errorf("%w: snapshot header", raftwire.ErrMalformed)
	}
	m, err := raftwire.DecodeMessage(header[1:])
	if err != nil {
		return err
	}
	if !s.enter() {
		return ErrClosed
	}
	defer s.wg.Done()
	r := s.replica(group)
	if r == nil || m.GetTo() != uint64(r.status().Replica) {
		return ErrUnknownGroup
	}
	meta := snapshotMeta(m)
	if m.GetType() != raftpb.MsgSnap || meta.Index == 0 || !inConf(meta.ConfState, r.status().Replica) {
		return errUnwanted
	}
	if !r.status().WantsSnapshot(meta.Index) {
		r.deliver(from, ProbeOf(m), 0, true)
		return errUnwanted
	}
	defer s.copies.add(Copy{Group: group, To: r.status().Replica})()
	release, err := s.admitSnapshot(r)
	if err != nil {
		return err
	}
	defer release()
	if !r.beginStaging() {
		return errBusy
	}
	sink, err := r.machine.Receive(meta)
	if err != nil {
		r.endStaging()
		return err
	}
	in = io.TeeReader(in, r.throttle(io.Discard, s.inRate))
	if compressed {
		in = decompress(in)
	}
	if _, err := io.Copy(sink, in); err != nil {
		r.endStaging()
		s.closeSink(r, sink)
		return err
	}
	s.log.Info("snapshot received", zap.Uint64("group", uint64(group)), zap.Stringer("from", from), zap.Uint64("index", meta.Index))
	handed := false
	r.post(func(ml *mail) {
		ml.in.noteSender(raftid.ReplicaID(m.GetFrom()), from)
		ml.in.Staged = &Staged{Message: m, Sink: sink}
		handed = true
	})
	if !handed {
		s.closeSink(r, sink)
		r.endStaging()
		return ErrUnknownGroup
	}
	return nil
}

// installSnapshot replaces the machine's state in a goroutine of its own; the group is parked
// until it ends.
func (s *Store) installSnapshot(r *replica, st *Staged) {
	r.mail.Lock()
	r.mail.installing = true
	r.mail.Unlock()
	ok := s.task(func() {
		ended := s.copies.addInstall(r)
		err := st.Sink.Install()
		ended()
		if err == nil {
			s.stats.snapshotsInstalled.Add(1)
		}
		r.endInstall(&Installed{Sink: st.Sink, Err: err})
	})
	if !ok {
		r.endInstall(nil)
		s.closeSink(r, st.Sink) // closing: the log is not reset, the leader will send it again
	}
}

// endInstall hands the result to the group, or to whoever waits to remove the replica.
func (r *replica) endInstall(result *Installed) {
	r.mail.Lock()
	defer r.mail.Unlock()
	r.mail.installing, r.mail.in.Installed = false, result
	r.idle.Broadcast()
	if !r.mail.removed {
		r.schedule()
	}
}

func (s *Store) closeSink(r *replica, sink SnapshotSink) {
	if err := sink.Close(); err != nil {
		s.log.Warn("failed to close a staged snapshot", zap.Uint64("group", uint64(r.id)), zap.Error(err))
	}
}
