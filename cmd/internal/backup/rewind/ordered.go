package rewind

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/changes"
	"braid/mvcc"
)

// Outcome counts what became of the keys with --only-missing or --undo.
type Outcome struct {
	Written int64 `json:"written"`
	// Changed keys were skipped because a client has written them.
	Changed    int64 `json:"skippedChanged"`
	LeaseEnded int64 `json:"skippedLeaseEnded"`
	// Uncertain keys were written either by a client, or by a request whose response was lost.
	Uncertain int64  `json:"uncertain"`
	UndoFile  string `json:"undoFile,omitempty"`
}

// orderBytes precede each key in plan.ordered.
const orderBytes = 8

// enqueue adds a change to those that an orderedWriter makes.
func (p *plan) enqueue(ctx context.Context, c change) error {
	key := append(binary.BigEndian.AppendUint64(nil, c.order), c.key...)
	return p.ordered.AddVersion(ctx, &mvcc.Version{Key: key, Value: c.value, Lease: c.lease, Mod: mvcc.Revision(c.read)})
}

// batches yields the enqueued changes. Only those of equal order share a batch, so the others get rising revisions.
func (j *job) batches(ctx context.Context, p *plan, v verb) iter.Seq2[[]change, error] {
	return func(yield func([]change, error) bool) {
		var batch []change
		var size int
		for record, err := range p.ordered.Versions(ctx) {
			if err != nil {
				yield(nil, err)
				return
			}
			c := change{verb: v, order: binary.BigEndian.Uint64(record.Key), key: bytes.Clone(record.Key[orderBytes:]),
				value: bytes.Clone(record.Value), lease: record.Lease, read: int64(record.Mod)}
			if len(batch) > 0 && (c.order != batch[0].order || !j.fits(len(batch), size+c.bytes())) {
				if !yield(batch, nil) {
					return
				}
				batch, size = nil, 0
			}
			batch, size = append(batch, c), size+c.bytes()
		}
		if len(batch) > 0 {
			yield(batch, nil)
		}
	}
}

var errChanged = errors.New("a key is not as the plan found it")

// orderedWriter makes a plan's changes in their order, and skips each key that is no longer as it was read (J17).
type orderedWriter struct {
	*job
	*Outcome
	next    func() ([]change, error, bool)
	written func(batch []change, revision int64) error
	report  func()

	// pending are the parts of one batch. inDoubt says that a request for it may have been executed without a response.
	pending [][]change
	inDoubt bool
	// failure is a local error, which another member would not cure.
	failure error
}

// applyInOrder calls written after each transaction that has succeeded.
func (j *job) applyInOrder(ctx context.Context, p *plan, v verb, o *Outcome, written func(batch []change, revision int64) error) error {
	report, finish := j.Progress(j.Log, "writing")
	defer finish()
	next, stop := iter.Pull2(j.batches(ctx, p, v))
	defer stop()
	w := orderedWriter{job: j, Outcome: o, next: next, written: written}
	w.report = func() { report(o.Written+o.Changed+o.LeaseEnded+o.Uncertain, p.Create+p.Delete+p.skipped) }
	err := j.persist(ctx, w.attempt)
	if w.inDoubt {
		for _, c := range slices.Concat(w.pending...) {
			w.warnUncertain(c)
		}
	}
	return cmp.Or(w.failure, err)
}

func (w *orderedWriter) attempt(ctx context.Context, conn *grpc.ClientConn) error {
	for w.failure == nil && ctx.Err() == nil {
		if len(w.pending) == 0 {
			batch, err, more := w.next()
			if err != nil || !more {
				w.failure = err
				return nil
			}
			w.pending, w.inDoubt = [][]change{batch}, false
		}
		if err := w.step(ctx, conn); err != nil {
			return err
		}
		w.stuck = time.Time{}
		w.report()
	}
	return ctx.Err()
}

// step writes the first pending part, or halves it until the keys that cannot be written are alone.
func (w *orderedWriter) step(ctx context.Context, conn *grpc.ClientConn) error {
	part := w.pending[0]
	revision, err := w.commit(ctx, conn, part)
	changed, leaseEnded := errors.Is(err, errChanged), changes.Is(err, rpctypes.ErrLeaseNotFound)
	switch {
	case err == nil:
		w.Written += int64(len(part))
		w.failure = w.written(part, revision)
	case len(part) > 1 && (changed || leaseEnded || isTooLarge(err)):
		half := len(part) / 2
		if isTooLarge(err) {
			w.opsMax = half
		}
		w.pending = slices.Replace(w.pending, 0, 1, part[:half], part[half:])
		return nil
	case leaseEnded:
		w.LeaseEnded++
	case changed && w.inDoubt:
		w.warnUncertain(part[0])
	case changed:
		w.Changed++
		fmt.Fprintf(w.Out, "skipped %q, which a client has written\n", part[0].key)
	default:
		return writeError(part[0], err)
	}
	w.pending = w.pending[1:]
	return nil
}

func (w *orderedWriter) commit(ctx context.Context, conn *grpc.ClientConn, part []change) (revision int64, _ error) {
	req := &pb.TxnRequest{}
	for _, c := range part {
		alive, err := w.survivors.has(ctx, conn, c.lease)
		if err != nil {
			return 0, err
		}
		if !alive {
			return 0, rpctypes.ErrGRPCLeaseNotFound
		}
		addChange(req, c, c.lease)
	}
	// An interrupt waits for the response, which the undo needs.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience/2)
	defer cancel()
	resp, err := pb.NewKVClient(conn).Txn(ctx, req)
	if err != nil {
		refused := isFinal(err) || status.Code(err) == codes.ResourceExhausted || status.Code(err) == codes.NotFound
		w.inDoubt = w.inDoubt || !refused
		return 0, err
	}
	if !resp.Succeeded {
		return 0, errChanged
	}
	return resp.Header.Revision, nil
}

func (w *orderedWriter) warnUncertain(c change) {
	w.Uncertain++
	fmt.Fprintf(w.Out, "warning: a response was lost, so it is unknown whether this run %sd %q; no undo changes it\n", c.verb, c.key)
}
