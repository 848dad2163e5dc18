package integrity

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/host"
)

const (
	// The periodic pass rests so many times as long as a comparison took. A replica reads with at most one core, and each
	// of a region's stores runs a pass, so three of them take 3% of a core on each.
	periodicRest = 100
	// pollMax bounds the wait before the periodic pass looks for work, also after a start.
	pollMax = time.Minute
	// retryMax bounds the pause before a comparison that settled nothing is repeated.
	retryMax = time.Hour
	// settlePauses is how many RetryPauses a new copy waits for its promotion, and a pass for the one before it.
	settlePauses = 2
	// flushEvery bounds the outcomes that a crash loses.
	flushEvery = 10 * time.Minute
)

// Run makes the comparisons that nobody has asked for, until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, run := range []func(context.Context){c.runPeriodic, c.runFollowUps, c.runAfterCompactions, c.runSuspects, c.runFlushes, c.runPDChecks} {
		wg.Go(func() { run(ctx) })
	}
	wg.Wait()
}

func (c *Checker) runPeriodic(ctx context.Context) {
	if c.cfg.Interval <= 0 {
		return
	}
	p := pass{Checker: c, rest: periodicRest, due: func(r *host.Replica, d *pdpb.Descriptor, s rangeState) bool {
		age := c.cfg.Ledger.age(s, time.Now())
		// A follower steps in if its leader does not compare.
		overdue := age >= c.cfg.Interval && (r.Leading() || age-c.cfg.Interval >= c.cfg.Interval/4)
		return overdue || s.trust == integritypb.Trust_UNKNOWN && c.votersUp(d)
	}}
	for task.Sleep(ctx, min(c.cfg.Interval, pollMax)) == nil {
		p.run(ctx)
	}
}

// runFollowUps compares new copies, and regions with a difference until it is gone. A copy waits until it votes,
// because its move compares it before that, and a second comparison would halve the speed of all moves.
func (c *Checker) runFollowUps(ctx context.Context) {
	p := pass{Checker: c, due: func(_ *host.Replica, d *pdpb.Descriptor, s rangeState) bool {
		newVoter := s.trust == integritypb.Trust_COPIED && !d.HasRole(c.cfg.Peers.Self, pdpb.Learner)
		return s.difference != "" || c.cfg.Interval > 0 && newVoter && c.votersUp(d)
	}}
	for task.Sleep(ctx, settlePauses*c.cfg.RetryPause) == nil {
		result := p.run(ctx)
		if result.due > 0 {
			continue
		}
		select {
		case <-c.cfg.Ledger.changed:
		case <-time.After(pollMax): // a voter may have returned, or a copy may have been promoted
		case <-ctx.Done():
		}
	}
}

func (c *Checker) runAfterCompactions(ctx context.Context) {
	var checked mvcc.Revision
	for c.cfg.CompactInterval > 0 && task.Sleep(ctx, c.cfg.CompactInterval) == nil {
		floor := c.cfg.Order.Mark().Floor
		if floor <= checked {
			continue
		}
		checked = floor
		p := pass{Checker: c, always: true, due: func(r *host.Replica, _ *pdpb.Descriptor, _ rangeState) bool { return r.Leading() }}
		result := p.run(ctx)
		if result.complete == result.due {
			c.cfg.Logger.Info("finished compaction hash check", zap.Int64("compact-revision", int64(floor)))
		}
	}
}

// runFlushes begins early, because a crash that loses the record of this start costs the replicas their trust.
func (c *Checker) runFlushes(ctx context.Context) {
	for pause := pollMax; task.Sleep(ctx, pause) == nil; pause = flushEvery {
		err := c.cfg.Ledger.flush()
		if err != nil {
			c.cfg.Logger.Warn("failed to flush the record of comparisons", zap.Error(err))
		}
	}
}

// votersUp reports whether a comparison could be unanimous, which a copy needs to earn trust.
func (c *Checker) votersUp(d *pdpb.Descriptor) bool {
	return c.countUp(d.Voters()) == len(d.Voters())
}

// pass compares the local replicas that are due. One goroutine uses it.
type pass struct {
	*Checker
	due    func(*host.Replica, *pdpb.Descriptor, rangeState) bool
	rest   time.Duration // a multiple of each comparison's time
	always bool          // compare also what another comparison is reading

	attempts map[pdpb.RegionID]attempt // at the regions that stayed due
}

type attempt struct {
	circumstances
	pause time.Duration
	next  time.Time
}

// circumstances are what can give a repeated comparison another result.
type circumstances struct {
	epoch, stamp uint64
	votersUp     int
}

type passResult struct{ due, complete int }

// run goes through the replicas once, beginning with those that have waited longest.
func (p *pass) run(ctx context.Context) (result passResult) {
	queue, held := p.queue()
	result.due = len(queue)
	var missed incomplete
	for _, r := range queue {
		d := r.Descriptor()
		s := p.cfg.Ledger.status(d.Span)
		now, last := circumstances{d.Epoch, s.stamp, p.countUp(d.Voters())}, p.attempts[d.ID]
		if last.circumstances != now {
			last = attempt{}
		}
		if !p.due(r, &d, s) || time.Now().Before(last.next) || !p.always && p.hashing.has(d.ID) {
			continue
		}
		began := time.Now()
		x, err := p.compare(ctx, &d, 0)
		if err != nil {
			p.logInterrupted(ctx, err)
			return result
		}
		p.notify(ctx, &x)
		if x.complete {
			result.complete++
		} else {
			missed.add(&x)
		}
		delete(p.attempts, d.ID)
		if x.differs || !x.majority || p.due(r, &d, p.cfg.Ledger.status(d.Span)) {
			pause := min(max(2*last.pause, p.cfg.RetryPause), retryMax)
			p.attempts[d.ID] = attempt{now, pause, time.Now().Add(pause)}
		}
		// The bound lets a pass keep up with a short interval, and with a store of any size.
		rest := min(p.rest*time.Since(began), cmp.Or(max(0, p.cfg.Interval), retryMax)/time.Duration(2*held))
		if task.Sleep(ctx, rest) != nil {
			return result
		}
	}
	p.logIncomplete(missed)
	return result
}

// queue returns the replicas that are due and the number of all, and forgets the attempts at the others.
func (p *pass) queue() (queue []*host.Replica, held int) {
	replicas := p.cfg.Host.All()
	compared, attempts := map[*host.Replica]int64{}, map[pdpb.RegionID]attempt{}
	for _, r := range replicas {
		d := r.Descriptor()
		if s := p.cfg.Ledger.status(d.Span); r.Initialized() && p.due(r, &d, s) {
			queue, compared[r], attempts[d.ID] = append(queue, r), s.compared, p.attempts[d.ID]
		}
	}
	p.attempts = attempts
	slices.SortStableFunc(queue, func(a, b *host.Replica) int { return cmp.Compare(compared[a], compared[b]) })
	return queue, len(replicas)
}

// Difference is a region whose replicas were found to differ, and have not all agreed since.
type Difference struct {
	Region   pdpb.RegionID
	Evidence string
}

// Differences returns one in PD's state that this store has found, and those of the local replicas in key order.
func (c *Checker) Differences() (found []Difference) {
	if evidence := c.pd.finding(); evidence != "" {
		found = append(found, Difference{c.cfg.Peers.Table().PD.ID, evidence})
	}
	for _, r := range c.cfg.Host.All() {
		if s := c.cfg.Ledger.status(r.Descriptor().Span); s.difference != "" {
			found = append(found, Difference{r.ID(), s.difference})
		}
	}
	return found
}

func (c *Checker) registerGauges() {
	c.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_regions_differing", Help: "Regions with a local replica whose replicas were found to differ, and have not all agreed since. PD counts as one.",
	}, func() float64 { return float64(len(c.Differences())) }))
	c.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_comparison_age_seconds", Help: "The longest time for which a local replica has not been compared with its peers.",
	}, func() float64 {
		var oldest time.Duration
		for _, r := range c.cfg.Host.All() {
			oldest = max(oldest, c.cfg.Ledger.age(c.cfg.Ledger.status(r.Descriptor().Span), time.Now()))
		}
		return oldest.Seconds()
	}))
}
