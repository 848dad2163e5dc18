// Package dbfile writes the database file of an etcd that holds given keys and leases, as it would be
// right after a compaction at its own revision: what `etcdutl snapshot restore` takes.
//
// It does not copy an etcd and does not read one: it knows the buckets, and what etcd 3.7 writes into
// them. bbolt makes the file.
//
// Keys arrive in key order and etcd's file is in revision order, so they are sorted on disk. bbolt is then filled from
// left to right, which is fastest and leaves the file dense.
package dbfile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"braid/internal/background"
	"braid/internal/extsort"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// ErrNoSpace says that going on would have left the disk without the room that its other user needs.
var ErrNoSpace = errors.New("the rest of the free space is reserved")

const (
	// reserveBytes must stay free on the disk: a node whose log finds no room stops.
	reserveBytes = 256 << 20
	// batchBytesMax bounds a transaction of bbolt, which is in memory until it ends, and cannot pause while it commits.
	batchBytesMax = 1 << 20
	// fillPercent is etcd's for buckets that grow at their end.
	fillPercent = 0.9
	// sortFanIn lets 16 GiB of keys be sorted without rewriting them on a disk that serves clients.
	sortFanIn = 1024
)

// NameBytesMax bounds the name of a user or role, which is a key in the file.
const NameBytesMax = bbolt.MaxKeySize

// WholeKey is in the meta bucket of a file that has the deletions of its revision.
const WholeKey = "braidWholeRevision"

// ReplicasKey is in the meta bucket of a file that records Meta.RegionReplicas, as one byte.
const ReplicasKey = "braidRegionReplicas"

// Meta is what the file says of the cluster that it comes from. A restore replaces the members.
type Meta struct {
	Index, Term uint64 // of the log
	Version     string // of cluster and storage, like "3.7.0"; without one, etcd takes the file for one of 3.5
	Members     []*pb.Member
	Auth        []pdpb.Setting // users and roles, as BUCKET/KEY
	// RegionReplicas is 0 if it is unknown.
	RegionReplicas int
	// Whole says that all keys that the revision deleted were added as tombstones.
	Whole bool
}

// Writer is an export.Receiver that makes one file. Call Begin, then Key and Lease, then Finish, then Size and WriteTo.
// It must be closed, and is not safe for concurrent use.
type Writer struct {
	// Progress, if set, is told how many of the keys Finish has written.
	Progress func(done, total int64)
	// Job, if set, paces Finish and WriteTo.
	Job *background.Job

	ctx  context.Context
	dir  string
	free func() (uint64, error)

	rev     mvcc.Revision
	changes extsort.Sorter // by revision and kind, and then as they were added
	added   int64
	buf     []byte
	leases  []lease

	db *bbolt.DB
	tx *bbolt.Tx // for reading what is finished
}

// The kinds of changes, which follow the revision in a sort key. Deletions come first within their revision.
const (
	kindDeletion byte = iota
	kindPut
)

type lease struct{ id, ttl, remaining int64 }

// New returns a writer with a folder of its own below dir, which is made as well. free says how many
// bytes of the disk it may still take; nil means enough. ctx governs the writer.
func New(ctx context.Context, dir string, free func() (uint64, error)) (*Writer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	own, err := os.MkdirTemp(dir, "db-*")
	if err != nil {
		return nil, err
	}
	if free == nil {
		free = func() (uint64, error) { return 2 * reserveBytes, nil }
	}
	w := &Writer{ctx: ctx, dir: own, free: free}
	w.changes = extsort.Sorter{Dir: own, FanIn: sortFanIn, CheckRoom: w.room, Step: func(bytes int) error { return w.Job.Step(ctx, bytes) }}
	return w, nil
}

// room checks the disk before a batch or a run is written.
func (w *Writer) room() error {
	free, err := w.free()
	if err == nil && free < reserveBytes {
		return ErrNoSpace
	}
	return err
}

// CheckSpace fails with ErrNoSpace if keys of a logical size do not fit. They are on disk twice while the file is made.
func (w *Writer) CheckSpace(logicalBytes int64) error {
	free, err := w.free()
	if err != nil {
		return err
	}
	if needed, usable := 2*logicalBytes, max(int64(free)-reserveBytes, 0); needed > usable {
		return fmt.Errorf("it needs at least %d MiB and may use %d MiB, because %w", needed>>20, usable>>20, ErrNoSpace)
	}
	return nil
}

// Begin forgets what came before and starts a file at a revision.
func (w *Writer) Begin(rev mvcc.Revision) error {
	w.rev, w.leases, w.added = rev, nil, 0
	return w.changes.Close()
}

// Key adds a live key, or the tombstone of a key that the file's revision deleted.
func (w *Writer) Key(v *mvcc.Version) (err error) {
	kind := kindPut
	if v.Tombstone() {
		kind = kindDeletion
	}
	w.buf = append(binary.BigEndian.AppendUint64(w.buf[:0], uint64(v.Mod)), kind)
	keyBytes := len(w.buf)
	w.buf, err = proto.MarshalOptions{}.MarshalAppend(w.buf, &mvccpb.KeyValue{
		Key: v.Key, Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease,
	})
	if err != nil {
		return err
	}
	w.added++
	return w.changes.Add(w.ctx, w.buf[:keyBytes], w.buf[keyBytes:])
}

// Lease adds a lease. etcd raises an unknown TTL to its minimum.
func (w *Writer) Lease(id int64, rec regionpb.LeaseRecord) error {
	w.leases = append(w.leases, lease{id, rec.TTL, rec.Remaining})
	return nil
}

// The buckets of etcd 3.7, and the keys in meta, cluster and auth.
var (
	bucketKey   = []byte("key")
	bucketLease = []byte("lease")
	bucketMeta  = []byte("meta")
	bucketAuth  = []byte("auth")

	buckets = [][]byte{bucketKey, bucketMeta, bucketLease, bucketAuth, []byte("authUsers"), []byte("authRoles"),
		[]byte("alarm"), []byte("cluster"), []byte("members"), []byte("members_removed")}
)

// Finish writes the file.
func (w *Writer) Finish(m Meta) error {
	// Nothing here outlives the process, so nothing is synced. Like etcd's, the file has no list of
	// its free pages.
	opts := &bbolt.Options{NoSync: true, NoGrowSync: true, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	var err error
	if w.db, err = bbolt.Open(filepath.Join(w.dir, "db"), 0o600, opts); err != nil {
		return err
	}
	if err := w.db.Update(func(tx *bbolt.Tx) error { return w.writeMeta(tx, m) }); err != nil {
		return err
	}
	if err := w.writeLeases(); err != nil {
		return err
	}
	if err := w.writeKeys(); err != nil {
		return err
	}
	if err := w.changes.Close(); err != nil {
		return err
	}
	w.tx, err = w.db.Begin(false)
	return err
}

// writeMeta makes the buckets and fills the small ones.
func (w *Writer) writeMeta(tx *bbolt.Tx, m Meta) error {
	for _, name := range buckets {
		if _, err := tx.CreateBucket(name); err != nil {
			return err
		}
	}
	put := func(bucket, key string, value []byte) error { return tx.Bucket([]byte(bucket)).Put([]byte(key), value) }
	be := func(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }
	conf := confState{Voters: []uint64{}}
	for _, member := range m.Members {
		if member.IsLearner {
			conf.Learners = append(conf.Learners, member.ID)
		} else {
			conf.Voters = append(conf.Voters, member.ID)
		}
		value, err := json.Marshal(memberJSON{ID: member.ID, PeerURLs: member.PeerURLs, IsLearner: member.IsLearner,
			Name: member.Name, ClientURLs: member.ClientURLs})
		if err != nil {
			return err
		}
		if err := put("members", fmt.Sprintf("%x", member.ID), value); err != nil {
			return err
		}
	}
	slices.Sort(conf.Voters)
	slices.Sort(conf.Learners)
	state, err := json.Marshal(conf)
	if err != nil {
		return err
	}
	if err := put("auth", "authRevision", be(1)); err != nil { // as it is where auth was never on
		return err
	}
	for _, s := range m.Auth {
		bucket, key, _ := strings.Cut(s.Name, "/")
		if len(key) > NameBytesMax { // releases before 0.7 accepted such names
			return fmt.Errorf(`a snapshot cannot hold the user or role %.40q..., whose name has more than %d bytes; delete it, or use "braid backup"`, key, NameBytesMax)
		}
		if err := put(bucket, key, s.Value); err != nil {
			return err
		}
	}
	if m.Whole {
		if err := put("meta", WholeKey, []byte{1}); err != nil {
			return err
		}
	}
	if m.Version != "" {
		if err := errors.Join(put("meta", "storageVersion", []byte(m.Version)), put("cluster", "clusterVersion", []byte(m.Version))); err != nil {
			return err
		}
	}
	if m.RegionReplicas > 0 {
		if err := put("meta", ReplicasKey, []byte{byte(m.RegionReplicas)}); err != nil {
			return err
		}
	}
	compacted := revisionKey(int64(w.rev), 0)
	return errors.Join(
		put("meta", "consistent_index", be(m.Index)),
		put("meta", "term", be(m.Term)),
		put("meta", "confState", state),
		put("meta", "scheduledCompactRev", compacted),
		put("meta", "finishedCompactRev", compacted),
	)
}

// memberJSON is etcd's membership.Member as it is stored.
type memberJSON struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

// confState is raft's as it is stored.
type confState struct {
	Voters    []uint64 `json:"voters"`
	Learners  []uint64 `json:"learners,omitempty"`
	AutoLeave bool     `json:"auto_leave"`
}

// revisionKey is etcd's key of a change.
func revisionKey(main, sub int64) []byte {
	k := binary.BigEndian.AppendUint64(make([]byte, 0, 17), uint64(main))
	return binary.BigEndian.AppendUint64(append(k, '_'), uint64(sub))
}

func (w *Writer) writeLeases() error {
	slices.SortFunc(w.leases, func(a, b lease) int { return cmp.Compare(uint64(a.id), uint64(b.id)) })
	b := batch{w: w, bucket: bucketLease}
	for _, l := range w.leases {
		value, err := proto.Marshal(&leasepb.Lease{ID: l.id, TTL: l.ttl, RemainingTTL: l.remaining})
		if err != nil {
			return errors.Join(err, b.abort())
		}
		if err := b.put(binary.BigEndian.AppendUint64(nil, uint64(l.id)), value); err != nil {
			return errors.Join(err, b.abort())
		}
	}
	return b.commit()
}

func (w *Writer) writeKeys() error {
	b := batch{w: w, bucket: bucketKey}
	var main, sub, done int64
	for r, err := range w.changes.All(w.ctx) {
		if err != nil {
			return errors.Join(err, b.abort())
		}
		// An export lacks the positions of the changes within their revision. The sort order serves as well, and is stable.
		rev, kind := int64(binary.BigEndian.Uint64(r.Key)), r.Key[8]
		sub++
		if rev != main {
			main, sub = rev, 0
		}
		done++
		if w.Progress != nil && b.tx == nil { // between two batches
			w.Progress(done, w.added)
		}
		key := revisionKey(main, sub)
		if kind == kindDeletion {
			key = append(key, 't')
		}
		if err := errors.Join(b.put(key, bytes.Clone(r.Value)), w.Job.Pause(w.ctx)); err != nil {
			return errors.Join(err, b.abort())
		}
	}
	// etcdutl takes the newest record for the snapshot's revision. If that revision only deleted keys, a tombstone
	// stands in for them. It has the empty key, which no client can read or watch.
	if max(main, 1) < int64(w.rev) {
		if err := b.put(append(revisionKey(int64(w.rev), 0), 't'), []byte{}); err != nil {
			return errors.Join(err, b.abort())
		}
	}
	return b.commit()
}

// batch fills a bucket in order, by transactions of bounded size.
type batch struct {
	w      *Writer
	bucket []byte
	tx     *bbolt.Tx // nil between two
	bytes  int
}

// put may keep what it is given.
func (b *batch) put(key, value []byte) error {
	if b.tx == nil {
		var err error
		if b.tx, err = b.w.db.Begin(true); err != nil {
			return err
		}
	}
	bucket := b.tx.Bucket(b.bucket)
	bucket.FillPercent = fillPercent
	if err := bucket.Put(key, value); err != nil {
		return err
	}
	const itemBytes = 128 // what bbolt has of an item besides its value, about
	if b.bytes += len(value) + itemBytes; b.bytes < batchBytesMax {
		return nil
	}
	return b.commit()
}

func (b *batch) commit() error {
	if b.tx == nil {
		return nil
	}
	if err := b.w.ctx.Err(); err != nil {
		return errors.Join(err, b.abort())
	}
	if err := b.w.room(); err != nil {
		return errors.Join(err, b.abort())
	}
	tx := b.tx
	b.tx, b.bytes = nil, 0
	return tx.Commit()
}

func (b *batch) abort() error {
	if b.tx == nil {
		return nil
	}
	tx := b.tx
	b.tx = nil
	return tx.Rollback()
}

// Size is the number of bytes of the finished file.
func (w *Writer) Size() int64 { return w.tx.Size() }

// WriteTo writes the finished file.
func (w *Writer) WriteTo(out io.Writer) (int64, error) { return w.tx.WriteTo(pacedWriter{out, w}) }

type pacedWriter struct {
	out  io.Writer
	file *Writer
}

func (p pacedWriter) Write(b []byte) (int, error) {
	if err := p.file.Job.Pause(p.file.ctx); err != nil {
		return 0, err
	}
	return p.out.Write(b)
}

// Close removes everything.
func (w *Writer) Close() error {
	var errs []error
	if w.tx != nil {
		errs = append(errs, w.tx.Rollback())
	}
	if w.db != nil {
		errs = append(errs, w.db.Close())
	}
	return errors.Join(append(errs, w.changes.Close(), os.RemoveAll(w.dir))...)
}
