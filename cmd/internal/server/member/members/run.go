package members

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

const (
	// Rounds follow each other quickly while the directory changes, and slow down while it does not.
	roundMin = 5 * time.Millisecond
	roundMax = 250 * time.Millisecond
	// planShare keeps planning, which is linear in regions, below this fraction of a core.
	planShare = 10
	// progressEvery is how often unfinished work is logged.
	progressEvery = 10 * time.Second
)

// runner executes the planner's rounds.
type runner struct {
	*Service
	wg     sync.WaitGroup
	logged time.Time // when progress was last logged, or there was no work

	// Guarded by Service.mu.
	core    *placement.Runner
	lastErr error // of a step, since progress was last logged
}

// Run moves replicas as the member table and the scheduler ask, whenever this node leads the placement group, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	r := &runner{Service: s, logged: time.Now(), core: placement.NewRunner(s.cfg.Peers.Self, &s.memory)}
	defer r.wg.Wait()
	r.wg.Go(func() { s.watchOwnShare(ctx) })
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
		leading := r.active(v)
		if !leading {
			settled = nil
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

func (r *runner) active(v placement.View) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	active := r.core.Active(v)
	if !active {
		r.waits, r.promoted = nil, nil
	}
	return active
}

func (r *runner) round(ctx context.Context, v placement.View) (idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	round, requests := r.core.Next(v, r.now())
	r.waits, r.promoted = round.Waits, round.Promoted
	for _, q := range requests {
		r.wg.Go(func() {
			resp, err := r.send(ctx, q)
			r.mu.Lock()
			defer r.mu.Unlock()
			r.core.Complete(q, resp)
			if err != nil {
				r.lastErr = err
			}
		})
	}
	r.logFinished(round.Finished)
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

// send returns when a request has its response or has timed out.
func (r *runner) send(ctx context.Context, q placement.Request) (placement.Response, error) {
	switch {
	case q.Stats != nil:
		stats, err := storeStatsCall.Call(ctx, r.cfg.Peers, q.Stats.Store, q.Stats.Request)
		if err != nil {
			r.cfg.Logger.Debug("failed to fetch store statistics", zap.Stringer("store", q.Stats.Store), zap.Error(err))
			return placement.Response{}, err
		}
		return placement.Response{Stats: stats}, nil
	case q.Split != nil:
		split, err := autoSplitCall.Call(ctx, r.cfg.Peers, q.Split.Store, q.Split.Request)
		if err != nil {
			r.cfg.Logger.Info("failed to split a region; will retry", zap.Uint64("region", q.Split.Request.Region), zap.Error(err))
			return placement.Response{}, err
		}
		return placement.Response{Split: split}, nil
	case q.Poll != nil:
		return placement.Response{Reports: r.poll(ctx, *q.Poll)}, nil
	case q.Command != nil:
		return placement.Response{}, r.finish(ctx, q.Command)
	}
	return placement.Response{}, r.execute(ctx, *q.Step)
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
		r.cfg.Logger.Info("membership change completed", commandFields("change", cmd)...)
	}
	return res.Err()
}

func (r *runner) logFinished(finished []placement.Operator) {
	for _, o := range finished {
		r.metrics.countFinished(&o)
		level := zap.InfoLevel
		if o.Kind == placement.TransferLeader {
			level = zap.DebugLevel // there can be thousands, and each new leader is logged anyway
		}
		r.cfg.Logger.Log(level, "operator finished", zap.Stringer("operator", &o), storeField("from", o.From), storeField("to", o.To),
			zap.String("result", o.Result), zap.Duration("took", r.now()-o.Began))
	}
}

// commandFields repeats a command's stores in fields of their own, to which the log adds names.
func commandFields(key string, cmd *pdpb.Command) []zap.Field {
	return []zap.Field{zap.Stringer(key, cmd), storeField("member", cmd.Member), storeField("from", cmd.Move.From), storeField("to", cmd.Move.To)}
}

func storeField(key string, id raftid.StoreID) zap.Field {
	if id == 0 {
		return zap.Skip()
	}
	return zap.Stringer(key, id)
}
