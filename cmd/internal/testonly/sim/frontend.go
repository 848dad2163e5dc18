package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	nodeoracle "braid/cmd/internal/rpc/oracle"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// frontend is the router and region client of one run of a store. It implements router.Oracle and regionclient.Network.
type frontend struct {
	s        *store
	oracle   *oracle
	server   *host.Server
	handlers map[uint8]host.Handler
	router   *router.Router

	ctx    context.Context
	cancel context.CancelFunc
	closed bool
}

var errNotSimulated = errors.New("sim: the router's compactions are not simulated")

func newFrontend(s *store) *frontend {
	w := s.w
	f := &frontend{s: s, oracle: s.oracle, server: &host.Server{Host: s.host}}
	f.handlers = f.server.Handlers()
	f.ctx, f.cancel = context.WithCancel(context.Background())
	opts := router.Options{
		// Where progress is checked, a timeout must not end a deadlock.
		RequestTimeout: requestTimeout * time.Duration(max(1, w.aim.patience)),
		RetryMin:       2 * routerStep, RetryMax: 16 * routerStep, Jitter: w.jitter,
		GetScheduler: getScheduler{f}, OnSharedRead: f.countSharedRead,
	}
	if w.aim.productTimers() {
		opts.RetryMin, opts.RetryMax = 0, 0 // the defaults
	}
	if w.aim.bulk {
		opts.BulkKeys, opts.BulkBytes = 1, 1
	}
	if w.aim.tiny {
		opts.PageBytes = 1
	}
	client := regionclient.New(regionclient.Config{
		Self: s.id, Local: localReplicas{f.server, f}, Network: f, Regions: f.Regions, Avoid: s.avoids,
		LockTime: opts.RequestTimeout + time.Second, Logger: zap.NewNop(),
		Go: func(task func(context.Context)) { go task(f.ctx) },
	})
	f.router = router.New(f, observedStores{client, f}, opts)
	return f
}

// close ends the goroutines, whose calls have no effect any more.
func (f *frontend) close() {
	b := &f.s.w.bubble
	f.closed, b.wakes = true, append(b.wakes, f.cancel)
}

func (f *frontend) Mark() pdpb.Mark { return f.oracle.Mark() }

func (f *frontend) Regions() []pdpb.Descriptor {
	if d := f.oracle.Directory(); d != nil {
		return d.Regions
	}
	return nil
}

func (f *frontend) RegionsVersion() uint64 {
	if d := f.oracle.Directory(); d != nil {
		return d.Version
	}
	return 0
}

func (f *frontend) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	p, err := await(ctx, f, &errand{key: "read point"}, f.oracle.ReadPointFunc)
	return p, nodeoracle.RegionError(err)
}

func (f *frontend) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	e := &errand{key: "wait for a revision"}
	_, err := await(ctx, f, e, func(done func(struct{}, error)) {
		e.poll = func() {
			if m := f.oracle.Mark(); m.Rev >= rev {
				done(struct{}{}, nil)
			} else {
				f.oracle.WantMark(m.Cut + 1)
			}
		}
	})
	return err
}

// Attempt does not use order.AttemptIDs, which holds a mutex while it waits. That would stop the bubble's clock.
func (f *frontend) Attempt(ctx context.Context, _ bool) (pdpb.AttemptID, error) {
	return await(ctx, f, &errand{key: "attempt"}, func(done func(pdpb.AttemptID, error)) {
		done(f.s.w.check.newAttempt(requestOf(ctx)), nil)
	})
}

func (f *frontend) Abort(ctx context.Context, id pdpb.AttemptID) (mvcc.Revision, error) {
	e := &errand{key: "abort"}
	res, err := await(ctx, f, e, func(done func(order.EventResult, error)) {
		f.oracle.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: id}, done)
	})
	return res.Rev, nodeoracle.RegionError(err)
}

func (f *frontend) Abandon(id pdpb.AttemptID) {
	f.tell("abandon", f.requestBy(id), func() {
		f.oracle.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: id}, func(order.EventResult, error) {})
	})
}

func (f *frontend) Compact(context.Context, int64, pdpb.CompactHash) (mvcc.Revision, error) {
	return 0, errNotSimulated
}

func (f *frontend) CompactHash(context.Context, mvcc.Revision) (pdpb.CompactHash, error) {
	return pdpb.CompactHash{}, errNotSimulated
}

// Pin has nothing to hold back, because the simulator runs no exports through the router.
func (f *frontend) Pin() (release func()) { return func() {} }

// requestBy returns the request that has made an attempt.
func (f *frontend) requestBy(id pdpb.AttemptID) *request { return f.s.w.check.txns.attempts[id].req }

// localReplicas implements regionclient.Local. Server's own methods serve for those that only look.
type localReplicas struct {
	*host.Server
	f *frontend
}

func (l localReplicas) Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	return l.read(ctx, req, true)
}

func (l localReplicas) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	return l.read(l.f.ctx, req, false)
}

func (l localReplicas) read(ctx context.Context, req *regionpb.ReadRequest, wait bool) (*regionpb.ReadResponse, error) {
	e := &errand{key: fmt.Sprintf("read g%d %s %d", req.Region, req.Span.Start, req.Lease)}
	return await(ctx, l.f, e, func(done func(*regionpb.ReadResponse, error)) {
		e.poll = func() {
			if resp, err := l.f.tryRead(req, wait); !wait || !incomplete(err) {
				done(resp, err)
			}
		}
		e.poll()
	})
}

// tryRead is one poll of a read. One that waits asks for a mark, as Replica.Read does.
func (f *frontend) tryRead(req *regionpb.ReadRequest, wait bool) (*regionpb.ReadResponse, error) {
	resp, err := f.server.TryRead(req)
	if wait && incomplete(err) {
		f.oracle.WantMark(req.Cut)
	}
	return resp, err
}

func incomplete(err error) bool {
	re, ok := errors.AsType[*regionpb.Error](err)
	return ok && re.Code == regionpb.NotComplete
}

func (l localReplicas) Write(ctx context.Context, req *regionpb.WriteRequest, reply func(*pb.TxnResponse, error)) {
	e := &errand{key: fmt.Sprintf("write g%d", req.Region), req: requestOf(ctx), ctx: ctx}
	if c := req.Lease; c != nil { // a transaction's registrations run concurrently
		e.key += fmt.Sprintf(" lease %d op %d %v", c.ID, c.Op, c.Span)
	}
	submit(l.f, e, func(done func(*pb.TxnResponse, error)) {
		s := l.f.s
		o := s.w.overload
		if o == nil {
			l.Server.Write(ctx, req, done)
			return
		}
		// As a packet, the reply waits until the replica's turn is paid for.
		respond := func(resp *pb.TxnResponse, err error) { s.post(s, func() { done(resp, err) }) }
		o.serve(s, forwardCost, func() { l.Server.Write(ctx, req, respond) })
	}, reply)
}

func (l localReplicas) Lock(owner raftid.StoreID, req *regionpb.LockRequest, reply func(regionpb.LockGrant, error)) {
	e := &errand{key: fmt.Sprintf("lock g%d t%d", req.Region, req.Attempt), req: l.f.requestBy(req.Attempt)}
	submit(l.f, e, func(done func(regionpb.LockGrant, error)) { l.Server.Lock(owner, req, done) }, reply)
}

func (l localReplicas) Prepare(req *regionpb.PrepareRequest, reply func(mvcc.Revision, error)) {
	e := &errand{key: fmt.Sprintf("prepare g%d t%d", req.Region, req.Attempt), req: l.f.requestBy(req.Attempt)}
	submit(l.f, e, func(done func(mvcc.Revision, error)) { l.Server.Prepare(req, done) }, reply)
}

func (l localReplicas) PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	e := &errand{key: fmt.Sprintf("prepare t%d directly", req.Attempt), req: l.f.requestBy(req.Attempt)}
	submit(l.f, e, func(done func(mvcc.Revision, error)) { l.Server.PrepareDirect(owner, req, done) }, reply)
}

func (l localReplicas) Release(req *regionpb.ReleaseRequest) {
	l.f.tell(fmt.Sprintf("release g%d t%d", req.Region, req.Attempt), l.f.requestBy(req.Attempt), func() { l.Server.Release(req) })
}

func (l localReplicas) Renew(req *regionpb.ReleaseRequest) {
	l.f.tell(fmt.Sprintf("renew g%d t%d", req.Region, req.Attempt), l.f.requestBy(req.Attempt), func() { l.Server.Renew(req) })
}
