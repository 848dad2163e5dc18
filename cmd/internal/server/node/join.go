package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/backup/restore"
	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/peering"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
	"braid/region/host"
)

// table returns the newest known member table without blocking. It is never nil.
// It can be ahead of the directory, or behind it by one sync of the identity.
func (n *Node) table() *pdpb.Cluster { return n.peering.Table() }

// founders returns the members that bootstrapped the cluster; none on a node that joined later.
func (n *Node) founders() []pdpb.Store { return n.identity.Founders }

// openIdentity finds out which member this node is: from its data directory, its flags or a running cluster.
func (n *Node) openIdentity(ctx context.Context, ports *ports) (s *peering.Startup, err error) {
	if err := n.openRestored(ctx); err != nil {
		return nil, err
	}
	if err := n.discover(ctx); err != nil {
		return nil, err
	}
	dial, err := n.dialConfig()
	if err != nil {
		return nil, err
	}
	s = startupOf(n.cfg, n.restored, dial)
	s.Patience, s.Introductions = n.tuning.refusedFor, ports.serveIntroductions
	if n.identity, err = s.Open(ctx); err != nil {
		return nil, err
	}
	restore.NoteImport(n.cfg.DataDir, n.restored, n.log)
	if err := datadir.CreateWAL(n.cfg.DataDir, n.cfg.WALDir, n.log); err != nil {
		return nil, fmt.Errorf("failed to create the WAL in --wal-dir: %w", err)
	}
	n.self, n.cluster = n.identity.StoreID, n.identity.ClusterID
	n.log.Info("starting local member", zap.Stringer("local-member-id", n.self), zap.String("cluster-id", fmt.Sprintf("%x", n.cluster)),
		zap.Uint64("start", n.identity.Starts))
	return s, nil
}

func startupOf(cfg *config.Config, restored *datadir.Restored, dial transport.Config) *peering.Startup {
	s := &peering.Startup{Flags: cfg, Dial: dial}
	if cfg.SingleGroup || cfg.Standby.Enabled() || restored.IsStandby() {
		s.Mode = pdpb.SingleGroup
	}
	if restored != nil {
		s.Restored, s.Cluster, s.Recovered = &restored.Restored, restored.Cluster, restored.Recovered
	}
	return s
}

// peeringConfig returns the part of the agent's configuration that comes from the flags.
func peeringConfig(cfg *config.Config, id datadir.Identity, log *zap.Logger) peering.Config {
	c := peering.Config{
		Identity: id, Hold: cfg.HoldClusterVersion, Admit: cfg.AdmitMembers, Logger: log,
		PeerURLs: urlStrings(cfg.InitialAdvertisePeerURLs), ListenURLs: peering.ListenURLs(cfg.ListenPeerURLs, log),
	}
	if cfg.RegionReplicasGiven {
		c.ReplicasFlag = cfg.RegionReplicas
	}
	return c
}

func (n *Node) openPeering(s *peering.Startup) error {
	c := peeringConfig(n.cfg, n.identity, n.log)
	c.Dir, c.Replicas, c.Dial, c.Stop = n.dataDir, n.initialReplicas(), s.Dial, n.fail
	n.peering = peering.NewAgent(c)
	n.logNames.Use(n.peering.NameOf)
	n.lastIndex = n.identity.History.Index
	n.onClose(func(context.Context) error {
		n.peering.Close()
		if !n.failed.Load() {
			n.peering.RecordStop(n.lastIndex)
		}
		return nil
	})
	return n.checkLogKept()
}

// peeringPlacement implements peering.Placement.
type peeringPlacement struct {
	*oracle.Oracle
	ready <-chan struct{}
}

func (p peeringPlacement) Sync(ctx context.Context) error {
	select {
	case <-p.ready: // there is a directory
	case <-ctx.Done():
		return ctx.Err()
	}
	point, err := p.ReadPoint(ctx)
	if err != nil {
		return err
	}
	return p.AwaitCut(ctx, point.Cut)
}

// checkLogKept refuses a member whose log is gone: with it went its votes and what it acknowledged
// and had not flushed, so it could vote a second time (A7). A log that merely ends before the state
// is another matter (D2).
func (n *Node) checkLogKept() error {
	if n.identity.Joining || !n.wal.Empty() {
		return nil
	}
	positions, err := n.engine.Positions()
	if err != nil {
		return fmt.Errorf("cannot read the state engine: %w", err)
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(positions)), host.IsReplicaPosition) && !slices.Contains(n.table().PD.Voters(), n.self) {
		return nil // it had no replica yet
	}
	return fmt.Errorf("the log in %s is gone, and with it this member's votes and acknowledged writes: bring it back as it was, or %s",
		filepath.Join(n.cfg.DataDir, "wal"), admission.ReplaceAdvice(n.self, n.identity.Name))
}

// join waits until the cluster exists, knows this node and has a level at which it may serve. That takes a quorum.
func (n *Node) join(ctx context.Context) error {
	warn := time.NewTimer(quorumPatience) // soon at first: who started it looks at the log
	defer warn.Stop()
	look := time.NewTicker(n.tuning.refusedFor / 4)
	defer look.Stop()
	began := time.Now()
	if err := n.peering.CheckPeers(ctx); err != nil {
		return err
	}
	for {
		ready, obstacle := n.store.Ready(), n.peering.FoundingObstacle()
		var again <-chan time.Time
		if obstacle != "" {
			ready, again = nil, time.After(20*time.Millisecond)
		}
		select {
		case <-ready:
		case <-again:
			continue
		case <-look.C:
			if err := n.checkRefusals(); err != nil {
				return err
			}
			continue
		case err := <-n.fatal:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-warn.C:
			warn.Reset(10 * time.Second)
			voters := n.oracle.PDGroup().Voters()
			here := 0
			for _, id := range voters {
				if n.net.Alive(id) {
					here++
				}
			}
			what, level := "waiting for the placement group to elect a leader", zap.WarnLevel
			if quorum := raftid.Quorum(len(voters)); here < quorum {
				what = fmt.Sprintf("waiting for a quorum of the placement group: %d of its %d members are reachable, and a quorum is %d", here, len(voters), quorum)
			} else if obstacle == "" && time.Since(began) < 3*downAfter(n.cfg) { // an election may take two timeouts
				level = zap.InfoLevel
			}
			n.log.Log(level, cmp.Or(obstacle, what), zap.Duration("waited", time.Since(began)))
			continue
		}
		break
	}
	for {
		actx, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := n.register(actx)
		cancel()
		if err == nil {
			break
		}
		if err := n.checkRefusals(); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		select {
		case ferr := <-n.fatal:
			return ferr
		default:
		}
		n.log.Warn("failed to register this member; retrying", zap.Duration("waited", time.Since(began)), zap.Error(err))
		if err := task.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	if err := n.peering.Registered(func() bool { return n.current() == 1 }); err != nil { // a new cluster's revision
		return err
	}
	return n.untilFatal(ctx, n.peering.AwaitLevelMin)
}

// checkRefusals returns an error if too many members refuse this node for it to join.
func (n *Node) checkRefusals() error {
	err := n.refusals.hopeless(n.table(), n.tuning.refusedFor)
	if errors.Is(err, transport.ErrOldRelease) {
		return fmt.Errorf("%w; %s; the previous release can still use %s", err, admission.UpgradeAdvice, n.cfg.DataDir)
	}
	if err != nil && n.identity.Joining && n.restored != nil && !n.restored.IsStandby() {
		return fmt.Errorf("%w; founders need the same cluster flags, and the same restore; %s", err, admission.GenerationAdvice)
	}
	if err != nil && n.identity.Joining {
		return fmt.Errorf("%w; founders need the same cluster flags; %s", err, admission.JoinAdvice)
	}
	if err != nil {
		return fmt.Errorf("%w; if they were restored or recovered, %s", err, admission.GenerationAdvice)
	}
	return nil
}

// register publishes the node's name and client URLs. From then on its peers refuse it without its data (N0).
func (n *Node) register(ctx context.Context) error {
	if err := n.peering.FinishJoining(ctx); err != nil {
		return err
	}
	me, _ := n.table().Member(n.self)
	return n.oracle.RegisterStore(ctx, pdpb.Store{ID: n.self, Name: n.cfg.Name, PeerURLs: me.PeerURLs, ClientURLs: urlStrings(n.cfg.AdvertiseClientURLs)})
}

// untilFatal runs a step of the start, and ends it if the node fails.
func (n *Node) untilFatal(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- step(ctx) }()
	select {
	case err := <-done:
		return err
	case err := <-n.fatal:
		cancel()
		<-done
		return err
	}
}

// awaitLeaders waits until the local replicas know their leaders, as etcd's server waits for its first one. It is
// bounded, because a region without a quorum must not keep the others from being served.
func (n *Node) awaitLeaders(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second+3*n.cfg.ElectionTimeout())
	defer cancel()
	poll := time.NewTicker(10 * time.Millisecond)
	defer poll.Stop()
	for {
		leaderless := n.store.Leaders.Leaderless()
		if leader, _ := n.oracle.Leader(); leader != 0 && leaderless == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			n.log.Warn("serving clients while some regions have no leader", zap.Int("regions", leaderless))
			return nil
		case err := <-n.fatal:
			return err
		case <-poll.C:
		}
	}
}
