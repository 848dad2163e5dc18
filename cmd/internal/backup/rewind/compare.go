package rewind

import (
	"bytes"
	"context"
	"iter"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"braid/internal/extsort"
	"braid/mvcc"
)

type verb string

const (
	verbKeep   verb = "keep"
	verbCreate verb = "create"
	verbUpdate verb = "update"
	verbDelete verb = "delete"
	// verbSkip is for a missing key whose lease has ended, and in an undo for a key that a client has changed.
	verbSkip verb = "skip"
)

// change is what makes a key of the cluster equal to the target's.
type change struct {
	verb       verb
	key, value []byte
	lease      int64
	attached   bool   // the key has that lease already
	read       int64  // the key's ModRevision in the cluster
	growth     int64  // in bytes, unless it is a deletion
	unplanned  bool   // the key has changed since the plan
	order      uint64 // ranks the changes of --only-missing and --undo
}

func (c change) differs() bool { return c.verb != verbKeep }

// bytes estimates the change's size in a transaction.
func (c change) bytes() int { return 2*len(c.key) + len(c.value) }

// compare visits the keys of the cluster and of the target from a key on, in order.
func (j *job) compare(ctx context.Context, conn *grpc.ClientConn, from []byte, report func(done, total int64), visit func(change) error) error {
	if j.confirmed != nil {
		next, stop := iter.Pull2(j.confirmed.changes.All(ctx))
		defer stop()
		visit = markUnplanned(next, visit)
	}
	read, stop := iter.Pull2(j.readLive(ctx, conn, from))
	defer stop()
	var done int64
	live := liveKeys{next: read, reading: func() { report(done, j.keys) }, skipped: func(kv *mvccpb.KeyValue) error {
		if !j.replaces() || !j.Keys.Contains(kv.Key) {
			return nil
		}
		return visit(change{verb: verbDelete, key: kv.Key, read: kv.ModRevision})
	}}
	for want, err := range j.target.Versions(ctx) {
		if err != nil {
			return err
		}
		if !j.scope.excludes(want.Key) {
			done++
		}
		report(done, j.keys)
		if bytes.Compare(want.Key, from) < 0 {
			continue
		}
		kv, err := live.seek(want.Key)
		if err != nil {
			return err
		}
		if err := visit(j.decide(want, kv)); err != nil {
			return err
		}
	}
	j.keys = done
	if !j.replaces() {
		return nil
	}
	_, err := live.seek(nil)
	return err
}

// decide returns the change for one of the target's keys. kv is nil if the cluster lacks it.
func (j *job) decide(want *mvcc.Version, kv *mvccpb.KeyValue) change {
	switch {
	case j.Undo && kv == nil, j.OnlyMissing && kv != nil:
		return change{verb: verbKeep, key: bytes.Clone(want.Key)}
	case j.Undo && kv.ModRevision != int64(want.Mod):
		return change{verb: verbSkip, key: kv.Key}
	case j.Undo: // newest first
		return change{verb: verbDelete, key: kv.Key, read: kv.ModRevision, order: ^uint64(want.Mod)}
	}
	c := change{verb: verbCreate, lease: want.Lease, growth: want.LogicalSize(), order: uint64(want.Create)}
	if kv != nil {
		c = change{verb: verbUpdate, lease: want.Lease, read: kv.ModRevision, growth: int64(len(want.Value) - len(kv.Value))}
		if kv.Lease == want.Lease || want.Lease != 0 && kv.Lease == j.leases.substitute(want.Lease) {
			c.lease, c.attached = kv.Lease, true
		}
	}
	if c.attached && bytes.Equal(kv.Value, want.Value) {
		return change{verb: verbKeep, key: kv.Key}
	}
	c.key, c.value = bytes.Clone(want.Key), bytes.Clone(want.Value)
	return c
}

// markUnplanned joins changes with those of the plan, which next yields in the same order.
func markUnplanned(next func() (extsort.Record, error, bool), visit func(change) error) func(change) error {
	var planned extsort.Record
	more := true
	return func(c change) (err error) {
		if !c.differs() {
			return visit(c)
		}
		for more && bytes.Compare(planned.Key, c.key) < 0 {
			planned, err, more = next()
			if err != nil {
				return err
			}
		}
		c.unplanned = !bytes.Equal(planned.Key, c.key) || decodePlannedChange(planned.Value).read != c.read
		return visit(c)
	}
}
