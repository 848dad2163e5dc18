package peering

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"golang.org/x/time/rate"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// raiseLevel raises the cluster version as soon as the members allow it.
func (a *Agent) raiseLevel(ctx context.Context) {
	a.checkReplicas(a.Table())
	var logged admission.LevelError
	for a.Table().Level < pdpb.LevelMax {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		err := a.advance(attempt, pdpb.LevelMax)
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

// AwaitLevelMin returns once the cluster has the level at which a node may serve. That takes only a quorum of PD.
func (a *Agent) AwaitLevelMin(ctx context.Context) error {
	warn := rate.Sometimes{Interval: warnInterval}
	for began := time.Now(); ; {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		err := a.advance(attempt, pdpb.LevelMin)
		cancel()
		if err == nil || errors.Is(err, admission.ErrRemoved) {
			return err
		}
		if time.Since(began) > idleInterval {
			warn.Do(func() { a.log.Warn("failed to raise the cluster version; retrying", zap.Error(err)) })
		}
		if err := task.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// advance takes the steps towards goal that are possible now (V2). It raises one level at a time, so a cluster of
// mixed releases reaches the highest level that all of them support.
func (a *Agent) advance(ctx context.Context, goal pdpb.Level) error {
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
		switch step, held := admission.NextStep(a.self, next, a.participants(v)); {
		case next <= pdpb.LevelMin: // every connected member has promised it, and refuses those that cannot
			err = a.raise(ctx, v.table)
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

func (a *Agent) participants(v *view) []admission.Participant {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]admission.Participant, len(v.table.Members))
	for i, m := range v.table.Members {
		list[i] = admission.Participant{Member: m, Alive: a.net.Alive(m.ID)}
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
		if err := a.placement.Sync(ctx); err != nil { // a member without a replica of PD may have no directory yet
			return err
		}
		d := a.placement.Directory()
		cmd.PD, cmd.Replicas = table.PD, admission.Replicas(d.Mode, len(d.Stores), len(d.Regions[0].Peers), a.cfg.Replicas)
	}
	refusal, err := a.propose(ctx, cmd)
	if refusal != 0 && refusal != pdpb.RefusedStale {
		return refusal
	}
	return err
}

func (a *Agent) checkReplicas(table *pdpb.Cluster) {
	differs := a.cfg.ReplicasFlag != 0 && a.cfg.ReplicasFlag != table.Replicas
	if differs && table.Level >= pdpb.LevelMembership && table.PD.ID == raftid.PDGroup {
		a.log.Warn("ignoring --region-replicas; the cluster has another number, which braid scheduler set changes",
			zap.Int("region-replicas", a.cfg.ReplicasFlag), zap.Int("cluster-replicas", table.Replicas), zap.Int("failures-tolerated", table.Replicas/2))
	}
}

// stepSeverity hides the versions that a start only passes through.
func stepSeverity(level pdpb.Level) zapcore.Level {
	if level < pdpb.LevelMin {
		return zap.DebugLevel
	}
	return zap.InfoLevel
}

func (a *Agent) logPromise(level pdpb.Level) {
	a.log.Info("data directory now requires a release that supports the new cluster version", zap.Uint32("cluster-version", uint32(level)))
	if a.cfg.Hold {
		a.log.Warn("ignoring --hold-cluster-version; another member has already committed to the new version")
	}
}
