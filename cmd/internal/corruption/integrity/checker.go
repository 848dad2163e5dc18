// Package integrity compares the replicas of regions by their hashes at one read point.
//
// Any store can ask all replicas of a region. It tells a replica that differs from the majority, which then repeats
// the comparison and acts only on its own result. Each store keeps a Ledger of the outcomes, from which it schedules
// further comparisons. A comparison writes no log entry and wakes no region.
package integrity

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/background"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/host"
)

const (
	// conflictRounds is how often voters must differ without a majority. The deciding replica may have missed a round.
	conflictRounds = 3
	// suspectsMax bounds the queue of requested comparisons. The next comparison repeats a refused request.
	suspectsMax = 256
	// progressEvery keeps the checks of small stores out of the log.
	progressEvery = 10 * time.Second
)

var (
	digestCall = peercall.Method[*integritypb.DigestRequest, *integritypb.DigestResponse]{
		ID: rpcid.Digest, Timeout: digestTimeout,
		Request: peercall.Proto[integritypb.DigestRequest](), Response: peercall.Proto[integritypb.DigestResponse](),
	}
	suspectCall = peercall.Method[*integritypb.SuspectRequest, peercall.None]{
		ID: rpcid.Suspect, Request: peercall.Proto[integritypb.SuspectRequest](), Response: peercall.Empty(),
	}
	outcomeCall = peercall.Method[*integritypb.Outcome, peercall.None]{
		ID: rpcid.Compared, Timeout: waitMax, Request: peercall.Proto[integritypb.Outcome](), Response: peercall.Empty(),
	}
)

// Order is the store's view of PD.
type Order interface {
	ReadPoint(context.Context) (pdpb.ReadPoint, error)
	Mark() pdpb.Mark
	Regions() []pdpb.Descriptor
	Directory() *order.Directory
	Leader() (raftid.StoreID, uint64)
	PDReplica() *pd.Replica
}

// Config connects a Checker to its store.
type Config struct {
	Peers  *peercall.Endpoint
	Host   *host.Host
	Engine *engine.Engine
	Order  Order
	Ledger *Ledger
	Budget *background.Budget
	// Log returns the bounds of a region's local log.
	Log func(pdpb.RegionID) LogBounds
	// Interval is the age at which a comparison is repeated; zero or less disables that, and those
	// of copies, departing voters and PD.
	// CompactInterval is how often to look for a new compaction, which starts a pass; zero disables that.
	Interval, CompactInterval time.Duration
	// RetryPause is the shortest pause before a comparison is repeated.
	RetryPause time.Duration
	// Diverged is called if local replicas differ from the majority.
	Diverged func([]pdpb.Descriptor)
	// Rebuilding reports whether the replicas that were last passed to Diverged still lack their data.
	Rebuilding func() bool
	// Conflict is called if all voters of a region have responded, and no hash has a majority.
	Conflict func(d pdpb.Descriptor, evidence string)
	Registry prometheus.Registerer
	Logger   *zap.Logger
}

// Checker runs and serves comparisons. It is safe for concurrent use.
type Checker struct {
	cfg        Config
	scanning   chan struct{} // admits one scan at a time
	proofs     atomic.Int64  // that scan, or wait for their turn
	suspects   chan *integritypb.SuspectRequest
	hashing    regionSet // the local replicas that a comparison is reading
	turns      turns
	departures departures
	pd         pdState
	releasing  atomic.Bool // the local replicas may be dropped, so they prove nothing

	matched, partial, mismatched, skipped prometheus.Counter
}

// New returns a Checker that can serve requests. Run starts its own checks.
func New(cfg Config) *Checker {
	checks := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "braid_corruption_checks_total", Help: "Comparisons of a region's replicas that this node ran.",
	}, []string{"result"})
	cfg.Registry.MustRegister(checks)
	c := &Checker{
		cfg: cfg, scanning: make(chan struct{}, 1), suspects: make(chan *integritypb.SuspectRequest, suspectsMax),
		matched: checks.WithLabelValues("match"), partial: checks.WithLabelValues("partial"),
		mismatched: checks.WithLabelValues("mismatch"), skipped: checks.WithLabelValues("skipped"),
	}
	c.turns = turns{peers: cfg.Peers, hold: turnHoldPauses * cfg.RetryPause, rebuilding: cfg.Rebuilding}
	c.pd = pdState{peers: cfg.Peers, copies: c.localPDCopies, nameOf: c.nameOf, logger: cfg.Logger}
	c.registerGauges()
	pdDigestCall.Handle(cfg.Peers, c.pd.serve)
	digestCall.Handle(cfg.Peers, c.digest)
	turnCall.Handle(cfg.Peers, c.turns.serve)
	outcomeCall.Handle(cfg.Peers, c.record)
	suspectCall.HandleInline(cfg.Peers, func(_ raftid.StoreID, req *integritypb.SuspectRequest, reply func(peercall.None, error)) {
		reply(peercall.None{}, c.suspect(req))
	})
	return c
}

// progress returns a function that logs how many replicas are done, at most once in progressEvery.
func (c *Checker) progress(replicas int) func(done int) {
	logged := time.Now()
	return func(done int) {
		if time.Since(logged) > progressEvery {
			logged = time.Now()
			c.cfg.Logger.Info("corruption check in progress", zap.Int("done", done), zap.Int("replicas", replicas))
		}
	}
}

// comparison is one round of a region's comparison.
type comparison struct {
	verdict
	region   pdpb.Descriptor
	point    pdpb.ReadPoint
	got      digests
	failures map[raftid.StoreID]error
	keep     raftid.StoreID // the member whose data the operator has declared right, or zero
	skipped  string         // why no replica was asked

	// Optional: the voter that is about to be demoted, and who is told the names of slow replicas.
	leaver raftid.StoreID
	onSlow func(names string)
}

// compareCaughtUp first waits for a lagging replica, for as long as it applies its backlog. It skips one that has stalled.
func (c *Checker) compareCaughtUp(ctx context.Context, r *host.Replica, keep raftid.StoreID) (comparison, error) {
	point, err := c.readPoint(ctx)
	if err != nil {
		c.skipped.Inc()
		return comparison{}, err
	}
	for {
		before := r.Applied().Item
		waiting, cancel := context.WithTimeout(ctx, waitMax)
		err := r.AwaitCut(waiting, point.Cut)
		cancel()
		d := r.Descriptor()
		if err == nil {
			return c.compare(ctx, &d, keep)
		}
		if ctx.Err() != nil || r.Applied().Item == before {
			c.skipped.Inc()
			c.logFor(&d).Debug("replica has not caught up for a comparison", zap.Error(err))
			return comparison{region: d}, ctx.Err()
		}
		c.logFor(&d).Info("corruption check waits for a replica to catch up")
	}
}

// compare judges a region, tells its replicas the outcome and reports a lasting conflict. An error means that no
// region can be compared now.
func (c *Checker) compare(ctx context.Context, d *pdpb.Descriptor, keep raftid.StoreID) (comparison, error) {
	return c.conduct(ctx, comparison{region: *d, keep: keep})
}

// conduct is compare for a comparison whose region and options are set.
func (c *Checker) conduct(ctx context.Context, x comparison) (comparison, error) {
	d, keep := &x.region, x.keep
	if d.Joint() {
		x.skipped = "its voters are changing"
		c.skipped.Inc()
		return x, nil
	}
	for round := 1; ; round++ {
		var err error
		x.point, err = c.readPoint(ctx)
		if err != nil {
			c.skipped.Inc()
			return comparison{}, err
		}
		c.collect(ctx, &x)
		if err := ctx.Err(); err != nil {
			return comparison{}, err
		}
		x.verdict = judge(d, x.got, keep)
		c.count(&x)
		c.announce(ctx, &x)
		// A voter that has not responded may yet make a majority. The ledgers have the comparison repeated.
		if !x.conflict || !x.allVoters || keep != 0 {
			return x, nil
		}
		if round == conflictRounds {
			c.cfg.Conflict(*d, fmt.Sprintf("no majority for a hash at revision %d (%s)", x.point.Rev, x.got.describe(d, c.nameOf)))
			return x, nil
		}
		if err := task.Sleep(ctx, c.cfg.RetryPause); err != nil {
			return comparison{}, err
		}
	}
}

func (c *Checker) count(x *comparison) {
	switch {
	case x.differs:
		c.mismatched.Inc()
		c.logFor(&x.region).Error("replica hashes differ", zap.Int64("revision", int64(x.point.Rev)),
			zap.Int64("compact-revision", int64(x.point.Floor)), zap.String("hashes", x.got.describe(&x.region, c.nameOf)),
			zap.Bool("majority", x.majority), zap.String("verdict", x.explain(c.nameOf)))
	case x.complete:
		c.matched.Inc()
	case x.majority && x.got[c.cfg.Peers.Self] != nil:
		c.partial.Inc()
	default:
		c.skipped.Inc()
	}
}

// announce sends the outcome to the ledgers. A replica that misses it is only compared again sooner.
func (c *Checker) announce(ctx context.Context, x *comparison) {
	if !x.majority && !x.differs {
		return
	}
	var difference string
	if x.differs {
		difference = fmt.Sprintf("%s (%s)", x.explain(c.nameOf), x.got.describe(&x.region, c.nameOf))
	}
	outcomes := map[raftid.StoreID]*integritypb.Outcome{}
	for store, r := range x.got {
		if r.Stamp != 0 {
			outcomes[store] = &integritypb.Outcome{
				StartKey: x.region.Span.Start, EndKey: x.region.Span.End, Stamp: r.Stamp,
				Trust: x.earned(store), Difference: difference, Unanimous: x.unanimous(), ForMove: x.leaver != 0,
			}
		}
	}
	_, failures := outcomeCall.CallEach(ctx, c.cfg.Peers, outcomes)
	for store, err := range failures {
		if ctx.Err() == nil {
			c.logFor(&x.region).Warn("failed to record a comparison", zap.Stringer("member-id", store), zap.Error(err))
		}
	}
}

// record also has the stored key counts checked. They are local, so no hash covers them. A move leaves that to the
// next comparison, since its new replica has just counted its keys.
func (c *Checker) record(_ context.Context, o *integritypb.Outcome) (peercall.None, error) {
	span := spanOf(o.StartKey, o.EndKey)
	if o.Unanimous && !o.ForMove {
		c.cfg.Engine.Counts().Audit(span)
	}
	return peercall.None{}, c.cfg.Ledger.record(o, time.Now())
}

func (c *Checker) nameOf(store raftid.StoreID) string {
	m, _ := c.cfg.Peers.Table().Member(store)
	return cmp.Or(strings.ToValidUTF8(m.Name, "?"), store.String())
}

func (c *Checker) readPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	point, err := c.cfg.Order.ReadPoint(ctx)
	if err != nil {
		return point, fmt.Errorf("failed to get a read point: %w", err)
	}
	return point, nil
}

func (c *Checker) logInterrupted(ctx context.Context, err error) {
	if ctx.Err() == nil {
		c.cfg.Logger.Warn("corruption check was interrupted", zap.Error(err))
	}
}

func (c *Checker) logFor(d *pdpb.Descriptor) *zap.Logger {
	return c.cfg.Logger.With(zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span))
}
