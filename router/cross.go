package router

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

// participant is a region's part in a transaction.
type participant struct {
	region pdpb.Descriptor
	locks  []regionpb.LockSpan
	term   uint64 // of the leader that may grant them; 0: any (L5)
	heads  bool   // the grant is to say what single keys are
}

// job is what an attempt does, once the locks are held.
type job interface {
	// wantsDirect reports whether the first attempt should lock, evaluate and prepare in one call.
	wantsDirect(ctx context.Context) bool
	// tryDirect is attempt.run for that attempt.
	tryDirect(ctx context.Context, a *attempt) (*pb.TxnResponse, error)
	// participants says what to lock, in the order of keys (T5). It is asked anew for each attempt.
	participants(ctx context.Context, regions []pdpb.Descriptor) ([]participant, error)
	// evaluate decides at a read point that was asked for after the last grant. An error is the
	// answer, but for errAgain, which asks for another attempt.
	evaluate(ctx context.Context, p point, parts []participant) (outcome, error)
	// granted decides as evaluate does, from the lock grants alone; false when that is not known. Only what is prepared
	// is confirmed to be so: an error or an outcome without effects and records needs a read point.
	granted(ctx context.Context, parts []participant, grants []regionpb.LockGrant) (out outcome, known bool)
	// between is called after an attempt that failed so, without locks (T5: registrations come
	// before locks). It says whether the next attempt knows of something that the ones before did not
	// find; otherwise somebody else keeps changing what they find.
	between(ctx context.Context) (news bool, err error)
}

// outcome is what evaluation came to.
type outcome struct {
	effects []regionpb.Effect // in the order in which they are events (R1)
	// records are changes of the system space, by participant; nil when there are none.
	records [][]regionpb.RecordEffect
	// fill makes the answer: of a commit at rev, or, without effects and records, as of rev.
	fill func(rev mvcc.Revision) *pb.TxnResponse
	rev  mvcc.Revision // of the read point
}

// errAgain is wrapped by an evaluation that found the locks to be of other things than it needs.
var errAgain = errors.New("router: the attempt locked too little")

// participants cuts what a transaction may look at and write, on any branch, by region, in the
// order of keys: locks are taken in this order (T5). The leases of homes are locked where their
// records are.
func participants(regions []pdpb.Descriptor, req *pb.TxnRequest, homes []int64) ([]participant, error) {
	byRegion := map[pdpb.RegionID]*participant{}
	var list []*participant
	part := func(d *pdpb.Descriptor) *participant {
		p := byRegion[d.ID]
		if p == nil {
			p = &participant{region: *d}
			byRegion[d.ID] = p
			list = append(list, p)
		}
		return p
	}
	for _, l := range regionpb.AppendTxnLocks(nil, req, false) {
		for _, d := range overlapping(regions, l.Span) {
			p := part(&d)
			p.locks = append(p.locks, regionpb.LockSpan{Span: l.Span.Intersect(d.Span), Exclusive: l.Exclusive})
		}
	}
	if len(list) == 0 {
		return nil, ErrNoRegion
	}
	locked := map[leaseAt]bool{}
	lockLease := func(d *pdpb.Descriptor, id int64) { // shared (L2)
		if at := (leaseAt{d.ID, id}); !locked[at] {
			locked[at] = true
			p := part(d)
			p.locks = append(p.locks, regionpb.LockSpan{Lease: id})
		}
	}
	leases(req, func(key []byte, lease int64) {
		if d, ok := find(regions, key); ok {
			lockLease(d, lease)
		}
	})
	for _, id := range homes {
		d, ok := find(regions, regionpb.LeasePlace(id))
		if !ok {
			return nil, ErrNoRegion
		}
		lockLease(d, id)
	}
	slices.SortFunc(list, func(a, b *participant) int { return bytes.Compare(a.region.Span.Start, b.region.Span.Start) })
	out := make([]participant, len(list))
	for i, p := range list {
		out[i] = *p
	}
	return out, nil
}

// leases calls fn with every key that a transaction may attach to a lease, on any branch.
func leases(req *pb.TxnRequest, fn func(key []byte, lease int64)) {
	for op := range allOps(req) {
		if put := op.GetRequestPut(); put.GetLease() != 0 {
			fn(put.Key, put.Lease)
		}
	}
}

// txnJob is a client's transaction.
type txnJob struct {
	r   *Router
	req *pb.TxnRequest
	// homes are leases that were found not to exist, whose records are locked to be sure; missing are
	// those that regions have to be registered for.
	homes   []int64
	missing missingLeases
	tried   map[leaseAt]bool // what was registered before; when it is missing again, others end it

	unregistered bool // a region has just refused it for a lease, and would refuse a direct attempt too
}

func (j *txnJob) participants(_ context.Context, regions []pdpb.Descriptor) ([]participant, error) {
	parts, err := participants(regions, j.req, j.homes)
	suffice := headsSuffice(j.req)
	for i := range parts {
		parts[i].heads = suffice
	}
	return parts, err
}

func (j *txnJob) evaluate(ctx context.Context, p point, parts []participant) (outcome, error) {
	budget.From(ctx).Reset()
	e, err := j.r.evaluate(ctx, p, j.req, j.homes, parts)
	if err != nil {
		errors.As(err, &j.missing)
		return outcome{}, err
	}
	return e.outcome(), nil
}

// granted evaluates a transaction that needs to know of its keys no more than what the grants say.
func (j *txnJob) granted(ctx context.Context, parts []participant, grants []regionpb.LockGrant) (outcome, bool) {
	if !parts[0].heads {
		return outcome{}, false
	}
	heads := ahead{}
	for i := range grants {
		for _, kv := range grants[i].Heads {
			if kv.Version == 0 {
				heads[string(kv.Key)] = nil
			} else {
				heads[string(kv.Key)] = kv
			}
		}
	}
	if !heads.haveAll(j.req) {
		return outcome{}, false
	}
	e, err := j.r.evaluateAhead(ctx, heads, j.req)
	if err != nil || !e.changed {
		return outcome{}, false
	}
	return e.outcome(), true
}

// attempts is a transaction over several regions: attempt after attempt, each with an id of its
// own (T4), while they are certainly not executed. The first takes its locks everywhere at once;
// where others are in the way, the next ones wait for theirs in the order of keys (T5). A direct
// attempt may precede them (T7).
func (r *Router) attempts(ctx context.Context, j job) (*pb.TxnResponse, error) {
	defer stage.Enter(ctx, stage.Other)
	var age pdpb.AttemptID
	fresh, eager := false, true
	var fence pdpb.Fence
	keeper, furthest := &lockKeeper{r: r}, 0
	hold := &fenceHold{take: r.opts.HoldFence}
	defer hold.end()
	for b, direct := r.backoff(), j.wantsDirect(ctx); ; direct = false {
		a := &attempt{r: r, job: j, eager: eager, keeper: keeper, hold: hold}
		var err error
		if a.fence, err = r.permitted(ctx, fence); err != nil {
			return nil, err
		}
		hold.onPermit(a.fence)
		stage.Enter(ctx, stage.TxnLock)
		var resp *pb.TxnResponse
		if direct {
			resp, err = j.tryDirect(ctx, a)
		} else {
			resp, err = a.run(ctx, age, fresh, &furthest)
		}
		if err == nil || !a.again || codeOf(err) == regionpb.LeaseTermOver {
			return resp, err
		}
		hold.onFailure(err, a.fence)
		if age == 0 {
			age = a.lockID // what was tried first goes first, else a large transaction would starve
		}
		if len(a.parts) >= manyRegions {
			keeper.long.Store(true)
		}
		if codeOf(err) == regionpb.LockBusy {
			eager = false
			continue
		}
		if errors.Is(err, errAgain) {
			news, err := j.between(ctx)
			if err != nil {
				return nil, err
			}
			if news {
				continue
			}
		}
		if codeOf(err) == regionpb.FenceRaised {
			fence = a.fence + 1
		}
		fresh = codeOf(err) == regionpb.Aborted
		if direct {
			continue
		}
		if werr := b.wait(ctx); werr != nil {
			return nil, werr
		}
	}
}

// attempt drives one coordinator with real calls.
type attempt struct {
	r      *Router
	job    job
	eager  bool
	keeper *lockKeeper
	hold   *fenceHold
	lockID pdpb.AttemptID  // under which it locks
	id     pdpb.AttemptID  // under which it prepares: the same, unless it is long (T10)
	ids    []pdpb.RegionID // of the participants, ascending, once evaluated
	fence  pdpb.Fence      // under which it is permitted
	parts  []participant
	c      *txn.Coordinator
	grants []regionpb.LockGrant // of each participant, once locked
	out    outcome
	work   []work // of each participant, once evaluated
	again  bool   // it is certainly not executed, and a further attempt may fare better

	claimed SpaceNeeds // nil unless it has asked for disk space
}

// work is a participant's part of the effects, with their places among all.
type work struct {
	effects  []regionpb.Effect
	subs     []int64
	bulkKeys int64 // changed by bulk effects
}

// reply is the end of one call: of a prepare, or of a lock when several are asked for at once.
type reply struct {
	kind txn.Kind
	part int
	lock regionpb.LockGrant
	rev  mvcc.Revision
	err  error
}

// nextReply waits for a reply, and returns false if ctx ends first. A reply that has arrived is taken even then,
// because it may turn an unknown outcome into a known one.
func nextReply(ctx context.Context, replies <-chan reply) (reply, bool) {
	if len(replies) > 0 {
		return <-replies, true
	}
	select {
	case p := <-replies:
		return p, true
	case <-ctx.Done():
		return reply{}, false
	}
}

func (a *attempt) run(ctx context.Context, age pdpb.AttemptID, fresh bool, furthest *int) (*pb.TxnResponse, error) {
	r := a.r
	var err error
	if a.parts, err = a.job.participants(ctx, r.oracle.Regions()); err != nil {
		a.again = errors.Is(err, ErrNoRegion)
		return nil, err
	}
	if a.id, err = r.oracle.Attempt(ctx, fresh); err != nil {
		a.again = readAgain(err)
		return nil, err
	}
	if age == 0 {
		age = a.id
	}
	a.lockID = a.id
	defer a.keeper.stop()
	locked := a.keeper.long.Load()
	if a.eager = a.eager && !locked && len(a.parts) > 1; !locked {
		a.grants = make([]regionpb.LockGrant, len(a.parts))
	} else if err := a.lockInOrder(ctx, age, furthest); err != nil {
		a.again = ctx.Err() == nil && codeOf(err) != regionpb.TooManyRequests && codeOf(err) != regionpb.TooLarge
		return nil, cmp.Or(ctx.Err(), err)
	}
	a.c = txn.New(len(a.parts), a.eager)
	// Calls that nobody waits for any more end with pctx; they have ended when run returns.
	pctx, cancel := context.WithCancel(ctx)
	replies := make(chan reply, len(a.parts))
	open := 0
	drain := func() {
		cancel()
		for ; open > 0; open-- {
			if p := <-replies; p.kind == txn.Lock {
				a.grants[p.part] = p.lock
			}
		}
	}
	defer drain()
	todo := a.c.Start()
	for a.c.Result().Outcome == txn.Open {
		if len(todo) == 0 {
			p, ok := nextReply(ctx, replies)
			switch {
			case !ok:
				todo = a.c.GiveUp(ctx.Err())
			case p.kind == txn.Lock:
				open--
				a.grants[p.part] = p.lock
				todo = a.c.Locked(p.part, p.lock.ID, p.err)
			default:
				open--
				todo = a.c.Prepared(p.part, p.rev, p.err)
			}
			continue
		}
		do := todo[0]
		todo = todo[1:]
		var next []txn.Action
		switch do.Kind {
		case txn.Lock:
			if locked {
				next = a.c.Locked(do.Part, a.grants[do.Part].ID, nil)
				break
			}
			if a.eager {
				open++
				go func() {
					g, err := a.lock(pctx, do.Part, age)
					replies <- reply{kind: txn.Lock, part: do.Part, lock: g, err: err}
				}()
				break
			}
			g, err := a.lock(ctx, do.Part, age)
			a.grants[do.Part] = g
			if err != nil && ctx.Err() != nil {
				next = a.c.GiveUp(ctx.Err())
			} else {
				next = a.c.Locked(do.Part, g.ID, err)
			}
		case txn.Evaluate:
			stage.Enter(ctx, stage.TxnEvaluate)
			next = a.c.Evaluated(a.evaluate(context.WithValue(ctx, keeperKey{}, a.keeper)))
			a.keeper.stop()
		case txn.Prepare:
			stage.Enter(ctx, stage.TxnCommit)
			open++
			go func() { replies <- a.prepare(pctx, do.Part) }()
		case txn.AskAbort:
			next = a.c.Asked(a.abort(ctx))
		}
		todo = append(todo, next...)
	}
	drain() // a release that overtakes its request would leave that granted
	for _, do := range todo {
		if do.Kind == txn.Release {
			a.release(do.Part)
		}
	}
	return a.finish(ctx)
}

// finish turns the coordinator's result into a response.
func (a *attempt) finish(ctx context.Context) (*pb.TxnResponse, error) {
	switch res := a.c.Result(); res.Outcome {
	case txn.Committed:
		a.settleSpace(res.Rev)
		a.hold.end()
		a.awaitSweeps(ctx)
		return a.out.fill(res.Rev), nil
	case txn.Nothing:
		return a.out.fill(a.out.rev), nil
	case txn.Retry:
		a.settleSpace(0)
		a.again = true
		return nil, res.Err
	case txn.Failed:
		a.settleSpace(0)
		a.again = errors.Is(res.Err, errAgain)
		return nil, res.Err
	default:
		// What is prepared would keep its locks until a region asks for itself (T6), much longer than
		// clients wait. If all of it is prepared, the commit is on its way and comes before this.
		a.r.oracle.Abandon(a.id)
		return nil, unknown(res.Err)
	}
}

func (a *attempt) release(part int) {
	d := a.parts[part].region
	a.r.leaders.Release(d, &regionpb.ReleaseRequest{Region: d.ID, Attempt: a.lockID, Store: a.grants[part].Store})
}

// lock asks a region for its locks, again while it has no leader, if it is the first: a grant binds
// nobody until it is used, so that asking twice does no harm. What other regions have granted is not
// kept from others meanwhile: there the attempt ends, and the next one comes after a pause.
func (a *attempt) lock(ctx context.Context, part int, age pdpb.AttemptID) (regionpb.LockGrant, error) {
	p := &a.parts[part]
	req := &regionpb.LockRequest{Region: p.region.ID, Epoch: p.region.Epoch, Attempt: a.lockID, Age: age, Locks: p.locks, Term: p.term, Heads: p.heads, Now: a.eager, Fence: a.fence}
	for b := a.r.backoff(); ; {
		g, err := a.r.leaders.Lock(ctx, p.region, req)
		if err == nil {
			a.keeper.add(heldLock{&p.region, regionpb.ReleaseRequest{Region: p.region.ID, Attempt: a.lockID, Store: g.Store}})
		}
		if err == nil || (codeOf(err) != regionpb.NotLeader && !errors.Is(err, ErrNotSent)) {
			return g, err
		}
		if req.Now {
			return g, regionpb.ErrorOf(regionpb.LockBusy)
		}
		if part > 0 {
			return g, err
		}
		if werr := b.wait(ctx); werr != nil {
			return g, werr
		}
	}
}

// abort asks pd for an abort, until pd has the question.
func (a *attempt) abort(ctx context.Context) (mvcc.Revision, error) {
	return retry(ctx, a.r.backoff(), notExecuted, func() (mvcc.Revision, error) { return a.r.oracle.Abort(ctx, a.id) })
}

// evaluate runs the transaction at a read point that was asked for after the last grant, unless the grants
// say all that it has to know.
func (a *attempt) evaluate(ctx context.Context) (writes []bool, err error) {
	var known bool
	a.out, known = a.job.granted(ctx, a.parts, a.grants)
	if !known {
		err = a.r.at(ctx, false, nil, func(ctx context.Context, p point) (err error) {
			a.out, err = a.job.evaluate(ctx, p, a.parts)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	writes = make([]bool, len(a.parts))
	a.work = make([]work, len(a.parts))
	sub := int64(0)
	for _, f := range a.out.effects {
		p := partOf(a.parts, f.Key)
		w := &a.work[p]
		writes[p], w.effects, w.subs = true, append(w.effects, f), append(w.subs, sub)
		if sub += f.Events(); f.Bulk() {
			w.bulkKeys += f.Events()
		}
	}
	a.out.effects = nil
	for i := range a.out.records {
		writes[i] = writes[i] || len(a.out.records[i]) > 0
	}
	for i := range a.parts {
		a.ids = append(a.ids, a.parts[i].region.ID)
	}
	slices.Sort(a.ids)
	if err := a.claimSpace(ctx); err != nil {
		return nil, err
	}
	if a.keeper.long.Load() && slices.Contains(writes, true) {
		err = a.refreshID(ctx)
	}
	return writes, err
}

// partOf returns the participant that has a key; there is one, since every key is locked.
func partOf(parts []participant, key []byte) int {
	i, ok := slices.BinarySearchFunc(parts, key, func(p participant, key []byte) int { return bytes.Compare(p.region.Span.Start, key) })
	if ok {
		return i
	}
	return i - 1
}

func (a *attempt) prepare(ctx context.Context, part int) reply {
	d := a.parts[part].region
	w := &a.work[part]
	req := &regionpb.PrepareRequest{Region: d.ID, Attempt: a.id, Lock: a.c.LockID(part), Store: a.grants[part].Store,
		Participants: a.ids, Effects: w.effects, Subs: w.subs}
	if a.id != a.lockID {
		req.LockedAs = a.lockID
	}
	if a.out.records != nil {
		req.Records = a.out.records[part]
	}
	rev, err := a.r.leaders.Prepare(ctx, d, req)
	return reply{kind: txn.Prepare, part: part, rev: rev, err: err}
}
