package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

// missingLease says that the region of a key has to be registered for a lease first, unless the lease does not exist.
type missingLease struct {
	key []byte
	leaseAt
}

// missingLeases are all registrations that a transaction's branch lacks, in the order of its puts. It is not empty.
type missingLeases []missingLease

func (m missingLeases) Error() string {
	return fmt.Sprintf("router: the region of %q is not registered for lease %x", m[0].key, uint64(m[0].lease))
}

// Unwrap implements errors.
func (m missingLeases) Unwrap() error { return errAgain }

// leaseAt is a lease in a region.
type leaseAt struct {
	region pdpb.RegionID
	lease  int64
}

// checkLease fails if key may not be attached to a lease, and adds a missing registration to e.missing. The lease
// is locked in the key's region, so a registration that it finds holds until the locks end.
func (e *evaluation) checkLease(ctx context.Context, key []byte, lease int64) error {
	if len(e.unregistered) == 0 {
		return nil
	}
	next := e.unregistered[0]
	if next.lease != lease || !bytes.Equal(next.key, key) {
		return nil
	}
	e.unregistered = e.unregistered[1:]
	if slices.Contains(e.homes, lease) {
		// Records have no history, and the lock may be lost. So a lease counts as missing at the point only if a
		// registration missed it before, and this read misses it after. A new grant of its id that begins and ends
		// between the two goes unnoticed.
		list, err := e.r.reader.leasesIn(ctx, e.p, mvcc.Key(regionpb.LeasePlace(lease)))
		if err == nil && len(list) == 0 {
			err = regionpb.ErrorOf(regionpb.LeaseNotFound)
		}
		if err != nil {
			return err
		}
	}
	e.missing = append(e.missing, next)
	return nil
}

// revokeJob does the reads and permission checks of a txn.Revocation. Leases that expire together
// share a job, because the cost of an attempt is mostly fixed.
type revokeJob struct {
	r    *Router
	core txn.Revocation
	// spans, if known, are those of all the records. They spare the first attempt a read.
	spans []mvcc.Span
}

func (r *Router) newRevokeJob(leases []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) *revokeJob {
	core := txn.Revocation{Leases: leases, Term: term, ListFull: r.opts.listFull}
	return &revokeJob{r: r, core: core, spans: spans}
}

func (j *revokeJob) records(ctx context.Context, p point) (txn.LeaseRecords, error) {
	ids := make([]int64, len(j.core.Leases))
	for i, l := range j.core.Leases {
		ids[i] = l.ID
	}
	return j.r.reader.records(ctx, p, ids)
}

func (j *revokeJob) participants(ctx context.Context, regions []pdpb.Descriptor) ([]participant, error) {
	plan, err := j.plan(ctx, directory(regions))
	if errors.Is(err, txn.ErrNoHome) {
		return nil, ErrNoRegion
	} else if err != nil {
		return nil, err
	}
	parts := make([]participant, len(plan))
	for i, p := range plan {
		parts[i] = participant{region: p.Region, locks: p.Locks, term: p.Term}
	}
	return parts, nil
}

func directory(regions []pdpb.Descriptor) txn.Directory {
	return func(s mvcc.Span) []pdpb.Descriptor { return overlapping(regions, s) }
}

func (j *revokeJob) plan(ctx context.Context, dir txn.Directory) ([]txn.RevocationPart, error) {
	if len(j.spans) > 0 {
		return j.core.PlanSpans(dir, j.spans)
	}
	var records txn.LeaseRecords
	err := j.r.at(ctx, false, nil, func(ctx context.Context, p point) (err error) {
		records, err = j.records(ctx, p)
		return err
	})
	if err != nil {
		return nil, err
	}
	return j.core.Plan(dir, records)
}

func (j *revokeJob) evaluate(ctx context.Context, p point, parts []participant) (outcome, error) {
	records, err := j.records(ctx, p)
	if err != nil {
		return outcome{}, err
	}
	if err := j.core.Recheck(records); errors.Is(err, txn.ErrStalePlan) {
		return outcome{}, fmt.Errorf("%w: %w", errAgain, err)
	} else if err != nil {
		return outcome{}, err
	}
	for i := range parts {
		if err := j.deleteKeys(ctx, p, i, parts[i].region.Span); err != nil {
			return outcome{}, err
		}
	}
	out := j.outcome(len(parts))
	out.rev = p.rev
	return out, nil
}

// permitBytes is how many bytes of keys are authorized at a time.
const permitBytes = 256 << 10

// deleteKeys passes a participant's attached keys to the core. It reads the newest state, as countLocked does.
func (j *revokeJob) deleteKeys(ctx context.Context, p point, part int, span mvcc.Span) error {
	var unchecked [][]byte
	uncheckedBytes := 0
	err := j.r.reader.attached(ctx, p, span, j.core.Live(part), func(lease int64, key []byte) error {
		startsBulk, err := j.core.Delete(part, lease, key)
		if err != nil {
			return err
		}
		if startsBulk {
			markLong(ctx)
		}
		if unchecked, uncheckedBytes = append(unchecked, key), uncheckedBytes+len(key); uncheckedBytes < permitBytes {
			return nil
		}
		keys := unchecked
		unchecked, uncheckedBytes = nil, 0
		return keysPermitted(ctx, keys)
	})
	if err != nil {
		return err
	}
	return keysPermitted(ctx, unchecked)
}

func (j *revokeJob) granted(ctx context.Context, parts []participant, grants []regionpb.LockGrant) (outcome, bool) {
	if !j.core.Granted(grants) {
		return outcome{}, false
	}
	out := j.outcome(len(parts))
	deleted := make([][]byte, len(out.effects))
	for i := range out.effects {
		deleted[i] = out.effects[i].Key
	}
	return out, keysPermitted(ctx, deleted) == nil // else evaluate says why
}

func (j *revokeJob) outcome(parts int) outcome {
	records := make([][]regionpb.RecordEffect, parts)
	for i := range records {
		records[i] = j.core.Records(i)
	}
	return outcome{effects: j.core.Effects(), records: records, fill: revocationResponse}
}

func revocationResponse(rev mvcc.Revision) *pb.TxnResponse {
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: int64(rev)}}
}

// keysPermitted asks whether a revocation may delete some keys.
func keysPermitted(ctx context.Context, keys [][]byte) error {
	permit, _ := ctx.Value(keysPermitKey{}).(KeysPermit)
	if permit == nil {
		return nil
	}
	_, err := permit(keys)(ctx, 0) // what this node knows is no older than the attempt's fence
	return err
}

// between: the record is read anew by each attempt but one that took it for known, and has changed only if
// others change it.
func (j *revokeJob) between(context.Context) (news bool, err error) {
	news, j.spans = len(j.spans) > 0, nil
	return news, nil
}
