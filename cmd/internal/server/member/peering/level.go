package peering

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// connectPatience is how long EnsureLevel waits for a member that may be just connecting.
const connectPatience = time.Second

// upgrade raises the cluster version as soon as all members allow it.
func (a *Agent) upgrade(ctx context.Context) {
	a.checkReplicas(a.Table())
	var logged admission.LevelError
	for a.Table().Level < pdpb.LevelMax {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		err := a.advance(attempt, pdpb.LevelMax, false)
		cancel()
		pause := idleInterval / 4
		var held *admission.LevelError
		switch {
		case !errors.As(err, &held):
			a.log.Debug("tried to raise the cluster version", zap.Error(err))
		case held.Obstacle == admission.NoPromise:
			pause = retryInterval
		case *held != logged:
			logged = *held
			a.log.Info("cluster version is not raised yet", zap.Uint32("cluster-version", uint32(a.Table().Level)),
				zap.String("reason", fmt.Sprintf("member %s (%s) %s", held.Member, held.Name, held.Obstacle)))
		}
		if task.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// EnsureLevel returns once the cluster has reached a level, raising it if necessary. If a member prevents that,
// the error is an *admission.LevelError.
//
// removing, unless zero, is a member that the caller is about to remove. It need not agree if it is down. Nor
// need those named by earlier calls, so that two dead members do not block each other's removal.
func (a *Agent) EnsureLevel(ctx context.Context, level pdpb.Level, removing raftid.StoreID) error {
	_, removal := a.Table().Member(removing)
	if removal && a.Table().Level < level {
		a.mu.Lock()
		a.removing[removing] = true
		a.mu.Unlock()
	}
	for began := time.Now(); ; {
		err := a.advance(ctx, level, removal)
		var held *admission.LevelError
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &held), held.Obstacle == admission.NoPromise:
		case held.Obstacle != admission.Unreachable, time.Since(began) > connectPatience:
			return err
		}
		if ctxErr := task.Sleep(ctx, retryInterval); ctxErr != nil {
			return fmt.Errorf("failed to raise the cluster version: %v: %w", err, ctxErr)
		}
	}
}

// advance takes the steps towards goal that are possible now (V2). It raises one level at a time, so a cluster of
// mixed releases reaches the highest level that all of them support.
func (a *Agent) advance(ctx context.Context, goal pdpb.Level, removal bool) error {
	var syncedFor pdpb.Level
	for v := a.view.Load(); v.table.Level < goal; v = a.view.Load() {
		if _, member := v.table.Member(a.self); !member {
			return admission.ErrRemoved
		}
		if v.id.Joining {
			return errors.New("this member has not joined the cluster yet")
		}
		var err error
		next := v.table.Level + 1
		switch step, held := admission.NextStep(a.self, next, a.participants(v, removal), admission.Mutants{}); {
		case step == admission.Wait:
			return held
		case syncedFor != next: // a stale directory would exempt members that have started
			syncedFor, err = next, a.sync(ctx)
		case step == admission.Promise:
			err = a.update(func(id datadir.Identity) datadir.Identity {
				id.Format = max(id.Format, next)
				return id
			})
		default:
			err = a.raise(ctx, v.table)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *Agent) participants(v *view, removal bool) []admission.Participant {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]admission.Participant, len(v.table.Members))
	for i, m := range v.table.Members {
		list[i] = admission.Participant{Member: m, Alive: a.net.Alive(m.ID), Removing: removal && a.removing[m.ID]}
		if m.ID == a.self {
			list[i].Support = admission.Support{Max: pdpb.LevelMax, Promised: v.id.Format, Hold: a.cfg.Hold}
		} else if p := a.peers[m.ID]; p != nil {
			list[i].Support = p.support
		}
	}
	return list
}

// raise orders the level after that of table, whose members have promised it. If the table has changed meanwhile,
// it only learns the new one: a member may have joined that has not promised.
func (a *Agent) raise(ctx context.Context, table *pdpb.Cluster) error {
	cmd := &pdpb.Command{Kind: pdpb.RaiseLevel, Level: table.Level + 1, IfVersion: table.Version}
	if cmd.Level == pdpb.LevelMembership {
		d := a.placement.Directory()
		cmd.PD, cmd.Replicas = a.cfg.InitialPD, admission.Replicas(d.Mode, len(d.Stores), len(d.Regions[0].Peers), a.cfg.Replicas)
	}
	refusal, err := a.propose(ctx, cmd)
	if refusal != 0 && refusal != pdpb.RefusedStale {
		return refusal
	}
	return err
}

func (a *Agent) checkReplicas(table *pdpb.Cluster) {
	if table.Level >= pdpb.LevelMembership && table.PD.ID == raftid.PDGroup && table.Replicas != a.cfg.Replicas {
		a.log.Warn("ignoring --region-replicas; the cluster has another number, which braid scheduler set changes",
			zap.Int("region-replicas", a.cfg.Replicas), zap.Int("cluster-replicas", table.Replicas), zap.Int("failures-tolerated", table.Replicas/2))
	}
}

// stepSeverity hides the versions that a new member only passes through. If it stays at one, upgrade logs that.
func (a *Agent) stepSeverity(level pdpb.Level) zapcore.Level {
	if a.cfg.Identity.Joining && level < pdpb.LevelMax {
		return zap.DebugLevel
	}
	return zap.InfoLevel
}

func (a *Agent) logPromise(level pdpb.Level) {
	a.log.Log(a.stepSeverity(level), "data directory now requires a release that supports the new cluster version", zap.Uint32("cluster-version", uint32(level)))
	if a.cfg.Hold {
		a.log.Warn("ignoring --hold-cluster-version; another member has already committed to the new version")
	}
}
