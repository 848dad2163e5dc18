package members

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/task"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
)

const (
	// Rounds follow each other quickly while the directory changes, and slow down while it does not.
	roundMin = 5 * time.Millisecond
	roundMax = 250 * time.Millisecond
	// planShare keeps planning, which is linear in regions, below this fraction of a core.
	planShare = 10
	// requestsMax bounds the planner's requests in flight. The rest are dropped, and planned again.
	requestsMax = 2048
	// progressEvery is how often unfinished work is logged.
	progressEvery = 10 * time.Second
)

// runner executes the planner's rounds.
type runner struct {
	*Service
	wg     sync.WaitGroup
	logged time.Time // when progress was last logged, or there was no work

	// Guarded by Service.mu.
	inFlight map[requestKey]bool
	lastErr  error // of a step, since progress was last logged
}

// requestKey names a request of which only one is in flight.
type requestKey struct {
	command      pdpb.CommandKind
	stats        raftid.StoreID
	split        raftid.GroupID
	poll, member raftid.StoreID
	group        raftid.GroupID
	epoch        uint64
}

// Run moves replicas as the member table and the scheduler ask, whenever this node leads the placement group, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	r := &runner{Service: s, logged: time.Now(), inFlight: map[requestKey]bool{}}
	defer r.wg.Wait()
	var settled *order.Directory
	for interval := roundMin; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.cfg.Changed:
			interval = roundMin
		case <-time.After(min(interval, r.untilTick())):
			interval = min(interval*3/2, roundMax)
		}
		v, _ := s.view()
		v.Policy = s.cfg.Policy
		v.Self, v.Term = s.cfg.Oracle.Leader()
		leading := v.Self == s.cfg.Peers.Self && v.Directory != nil && len(v.Directory.Regions) > 0
		if !leading {
			settled = nil
			r.forget()
		}
		if !leading || v.Directory == settled && r.untilTick() > 0 {
			r.logged, interval = time.Now(), roundMax
			continue
		}
		began := time.Now()
		if settled = nil; r.round(ctx, v) {
			settled = v.Directory
		}
		s.metrics.rounds.Observe(time.Since(began).Seconds())
		if c := v.Directory.Cluster; c != nil && slices.ContainsFunc(c.Merges, func(m pdpb.Merge) bool { return m.Attempt != 0 }) {
			interval = roundMin // writes to frozen regions wait for the planner
			continue
		}
		if task.Sleep(ctx, min(planShare*time.Since(began), time.Second)) != nil {
			return
		}
	}
}

// untilTick returns how long the scheduler has nothing to do.
func (r *runner) untilTick() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if due, running := r.memory.Due(); running {
		return due - r.now()
	}
	return roundMax
}

func (r *runner) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.memory, r.waits = placement.Memory{}, nil
}

func (r *runner) round(ctx context.Context, v placement.View) (idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	round := placement.Plan(v, &r.memory, r.now())
	r.waits = round.Waits
	r.scheduleLocked(ctx, &round)
	for _, p := range round.Polls {
		r.startLocked(requestKey{poll: p.Store}, func() error {
			reports := r.poll(ctx, p)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.memory.Observe(reports)
			return nil
		})
	}
	for _, cmd := range round.Commands {
		key := requestKey{command: cmd.Kind, member: cmd.Member, group: cmp.Or(cmd.Merge.Left, cmd.Move.Group)}
		r.startLocked(key, func() error { return r.finish(ctx, &cmd) })
	}
	for _, step := range round.Steps {
		r.startLocked(requestKey{group: step.Group, epoch: step.Change.Epoch}, func() error { return r.execute(ctx, step) })
	}
	if round.Idle() {
		r.logged, r.lastErr = time.Now(), nil
	} else if len(round.Waits) > 0 && time.Since(r.logged) >= progressEvery {
		w := round.Waits[0]
		r.cfg.Logger.Info("replica changes are pending", zap.Int("pending", len(round.Waits)), zap.Uint64("first-group", uint64(w.Group)),
			zap.Stringer("store", w.Store), zap.String("reason", w.Reason), zap.NamedError("last-error", r.lastErr))
		r.logged, r.lastErr = time.Now(), nil
	}
	return round.Idle()
}

// startLocked runs a request in the background, so that a slow store holds up no other.
func (r *runner) startLocked(key requestKey, request func() error) {
	if r.inFlight[key] || len(r.inFlight) >= requestsMax {
		return
	}
	r.inFlight[key] = true
	r.wg.Go(func() {
		err := request()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.inFlight, key)
		if err != nil {
			r.lastErr = err
		}
	})
}

func (r *runner) execute(ctx context.Context, step placement.Step) (err error) {
	if step.TransferTo != 0 {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		err = r.cfg.Transfer(ctx, step.Leader, step.Group, step.TransferTo, step.Optional)
	} else {
		_, err = changePeersCall.Call(ctx, r.cfg.Peers, step.Leader, step.Change)
	}
	r.cfg.Logger.Debug("placement step", zap.Stringer("step", step), zap.Error(err))
	return err
}

func (r *runner) finish(ctx context.Context, cmd *pdpb.Command) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	res, _, err := r.propose(ctx, cmd)
	if err != nil {
		return err
	}
	if res.Refusal == 0 && cmd.Member != 0 {
		r.cfg.Logger.Info("membership change completed", zap.Stringer("change", cmd))
	}
	return res.Err()
}

// scheduleLocked starts the scheduler's part of a round.
func (r *runner) scheduleLocked(ctx context.Context, round *placement.Round) {
	for _, p := range round.Stats {
		r.startLocked(requestKey{stats: p.Store}, func() error {
			stats, err := storeStatsCall.Call(ctx, r.cfg.Peers, p.Store, p.Request)
			if err != nil {
				r.cfg.Logger.Debug("failed to fetch store statistics", zap.Stringer("store", p.Store), zap.Error(err))
				return err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.memory.ObserveStats(p.Store, stats)
			return nil
		})
	}
	for _, x := range round.Splits {
		r.startLocked(requestKey{split: raftid.GroupID(x.Request.Region)}, func() error {
			resp, err := autoSplitCall.Call(ctx, r.cfg.Peers, x.Store, x.Request)
			if err != nil {
				r.cfg.Logger.Info("failed to split a region; will retry", zap.Uint64("region", x.Request.Region), zap.Error(err))
				return err
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.memory.ObserveSplit(x.Request, resp)
			return nil
		})
	}
	for _, o := range round.Finished {
		r.metrics.countFinished(&o)
		level := zap.InfoLevel
		if o.Kind == placement.TransferLeader {
			level = zap.DebugLevel // there can be thousands, and each new leader is logged anyway
		}
		r.cfg.Logger.Log(level, "operator finished", zap.Stringer("operator", &o), zap.String("result", o.Result), zap.Duration("took", r.now()-o.Began))
	}
}
