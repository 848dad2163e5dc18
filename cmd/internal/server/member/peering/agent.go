// Package peering keeps a node's view of the membership: it opens or obtains the node's identity, exchanges member
// tables with peers, keeps the transport's peers current, and raises the cluster version.
//
// Package admission makes the decisions. This package stores them and carries the messages. Nothing becomes
// visible, locally or to a peer, before it is durable.
//
// A node calls Open and NewAgent, gives the agent to its transport as the Gatekeeper, and then calls Attach and Run.
// It calls CheckPeers, FinishJoining, Registered and AwaitLevelMin before it serves clients.
package peering

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/base/disk/dirhandle"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/member/admission"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

const (
	// stopDelay lets a removed member finish its requests, its own removal among them, as in etcd.
	stopDelay = time.Second
	// removedPeerGrace is how long the others keep their connections to it for that purpose.
	removedPeerGrace = 2 * stopDelay
	// retryInterval applies while an exchange or upgrade step is about to become possible, idleInterval otherwise.
	retryInterval = 20 * time.Millisecond
	idleInterval  = time.Second
	callTimeout   = 5 * time.Second
)

// Placement is the placement group.
type Placement interface {
	// Directory is nil until the cluster is known to exist.
	Directory() *order.Directory
	// DirectoryChanged is called when Table has changed. It must not block.
	DirectoryChanged()
	// Sync waits until Directory includes everything that was committed before the call.
	Sync(ctx context.Context) error
	Propose(ctx context.Context, e order.Event) (order.EventResult, error)
}

// Config configures an Agent.
type Config struct {
	Dir      *dirhandle.Dir
	Identity datadir.Identity // as stored in Dir
	Hold     bool             // --hold-cluster-version
	Replicas int              // of each region, in a new cluster
	// ReplicasFlag is --region-replicas, or 0 if that was not given.
	ReplicasFlag int
	// PeerURLs is --initial-advertise-peer-urls, and Dial holds the settings for connecting to peers.
	PeerURLs []string
	Dial     transport.Config
	// ListenURLs is the result of the function of that name.
	ListenURLs []string
	// Admit is --admit-member.
	Admit []string
	// Stop receives the reason why the node must stop.
	Stop   func(error)
	Logger *zap.Logger
}

// Agent owns a running node's identity. Its methods are safe for concurrent use.
type Agent struct {
	cfg       Config
	log       *zap.Logger
	self      raftid.StoreID
	net       *transport.Transport
	placement Placement
	wake      chan struct{}
	calls     sync.WaitGroup // of serveStatus
	reached   atomic.Bool    // a member has dialed this run at its URL, or the operator has admitted it (N8)
	rivals    rivals

	view atomic.Pointer[view]
	// updateMu orders changes of view, and guards the fields below it. It is held while the identity is synced.
	updateMu sync.Mutex
	departed map[raftid.StoreID]departure

	mu    sync.Mutex
	peers map[raftid.StoreID]*peer
}

// view is an immutable copy of the durable state.
type view struct {
	id      datadir.Identity
	table   *pdpb.Cluster
	changed chan struct{} // closed when table is replaced
}

type departure struct {
	urls []string
	at   time.Time
}

// NewAgent returns an agent that does nothing until Attach.
func NewAgent(cfg Config) *Agent {
	a := &Agent{
		cfg: cfg, log: cfg.Logger, self: cfg.Identity.StoreID, wake: make(chan struct{}, 1),
		departed: map[raftid.StoreID]departure{}, peers: map[raftid.StoreID]*peer{},
		rivals: rivals{contacts: map[rivalKey]rivalContact{}, unwritten: func() bool { return admission.IsFounding(&cfg.Identity) }},
	}
	a.view.Store(&view{id: cfg.Identity, table: tableOf(&cfg.Identity), changed: make(chan struct{})})
	a.applyConsent()
	a.logWrongScheme()
	return a
}

// applyConsent lets this run count as reached if the operator has admitted it.
func (a *Agent) applyConsent() {
	own := func(value string) bool { return strings.HasPrefix(value, a.self.String()+"/") }
	switch {
	case admission.Consented(&a.cfg.Identity, a.cfg.Admit):
		a.reached.Store(true)
		a.log.Warn("--admit-member admits this start even if no member can dial it; correct the member's peer URL before the next",
			zap.String("command", fmt.Sprintf("etcdctl member update %s --peer-urls=%s", a.self, strings.Join(a.cfg.PeerURLs, ","))))
	case slices.ContainsFunc(a.cfg.Admit, own):
		a.log.Warn("ignoring --admit-member, which was for an earlier start of this member; remove it")
	}
}

// logWrongScheme is no refusal, because a cluster that moves to https passes through this state.
func (a *Agent) logWrongScheme() {
	id := &a.cfg.Identity
	listed := admission.WrongScheme(id, a.cfg.PeerURLs, a.cfg.ListenURLs)
	if listed == nil {
		return
	}
	advice := fmt.Sprintf(`correct --listen-peer-urls, or run "etcdctl member update %s --peer-urls=URL"`, a.self)
	if id.Joining && admission.IsRestored(id) {
		advice = "correct --listen-peer-urls, or restore every member again with the right scheme in --initial-cluster"
	}
	a.log.Warn("this member's peer URL and its listener differ in scheme, so other members cannot dial it",
		zap.Strings("peer-urls", listed), zap.Strings("listen-peer-urls", a.cfg.ListenURLs), zap.String("advice", advice))
}

func tableOf(id *datadir.Identity) *pdpb.Cluster {
	if id.Table != nil {
		return id.Table
	}
	return &pdpb.Cluster{Level: pdpb.LevelStatic, Members: admission.Members(id), PD: InitialPD(id)}
}

// Attach connects the agent to PD and to a transport that has not been started.
func (a *Agent) Attach(net *transport.Transport, placement Placement) error {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()
	a.net, a.placement = net, placement
	net.HandleCall(rpcid.MemberStatus, a.serveStatus)
	if a.Joining() {
		return net.SetPeers(a.urlsLocked(a.Table()))
	}
	a.setPeersLocked(a.Table())
	return nil
}

// Table returns the newest known member table without blocking. Until a start has raised level 1, it lists the founders.
func (a *Agent) Table() *pdpb.Cluster { return a.view.Load().table }

// NameOf returns the name of a present or removed member, or "" if this node has never known it.
func (a *Agent) NameOf(id raftid.StoreID) string {
	v := a.view.Load()
	if m, ok := v.table.Member(id); ok {
		return m.Name
	}
	return v.id.RemovedNames[id]
}

// Changed returns a channel that is closed at the next change of Table. Call it before Table.
func (a *Agent) Changed() <-chan struct{} { return a.view.Load().changed }

// Joining reports whether the node has yet to complete its first start.
func (a *Agent) Joining() bool { return a.view.Load().id.Joining }

// Admit is the transport's check of a peer without history.
func (a *Agent) Admit(peer raftid.StoreID) error {
	return admission.AdmitEmpty(&a.view.Load().id, peer)
}

// Wake makes the agent read the directory. It does not block.
func (a *Agent) Wake() {
	task.Wake(a.wake)
}

// Learn adopts a committed table, if it is newer, before it returns.
func (a *Agent) Learn(table *pdpb.Cluster) error {
	return a.update(func(id datadir.Identity) datadir.Identity {
		return admission.LearnTable(id, table)
	})
}

func (a *Agent) readDirectory() error {
	d := a.placement.Directory()
	if d == nil || d.ClusterID != a.cfg.Identity.ClusterID {
		return nil
	}
	return a.update(func(id datadir.Identity) datadir.Identity {
		return admission.LearnStores(admission.LearnTable(id, d.Cluster), d.Stores)
	})
}

func (a *Agent) sync(ctx context.Context) error {
	if err := a.placement.Sync(ctx); err != nil {
		return err
	}
	return a.readDirectory()
}

// FinishJoining must precede the node's registration. It confirms with a quorum that no other directory has
// started as this member.
func (a *Agent) FinishJoining(ctx context.Context) error {
	if !a.Joining() {
		return nil
	}
	if err := a.sync(ctx); err != nil {
		return err
	}
	var refused error
	err := a.update(func(id datadir.Identity) datadir.Identity {
		refused = admission.CheckSelf(&id)
		id.Joining = refused != nil
		return id
	})
	return errors.Join(err, refused)
}

// RecordStop notes that the run ends as planned, with the index that Status showed last. It follows Close. If it fails,
// the next start counts as one after a crash, which alone changes nothing.
func (a *Agent) RecordStop(index uint64) {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()
	id := a.view.Load().id
	id.History = id.History.Stop(index)
	if err := datadir.UpdateIdentity(a.cfg.Dir, id); err != nil {
		a.log.Warn("failed to record a planned stop in the data directory", zap.Error(err))
	}
}

// update makes a change of the identity durable, and then acts on it.
func (a *Agent) update(change func(datadir.Identity) datadir.Identity) error {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()
	old := a.view.Load()
	next := &view{id: change(old.id), table: old.table, changed: old.changed}
	if reflect.DeepEqual(next.id, old.id) {
		return nil
	}
	if err := datadir.UpdateIdentity(a.cfg.Dir, next.id); err != nil {
		a.cfg.Stop(err)
		return err
	}
	if table := tableOf(&next.id); !reflect.DeepEqual(table, old.table) {
		next.table, next.changed = table, make(chan struct{})
		a.noteChangesLocked(old.table, table)
		a.setPeersLocked(table)
	}
	a.view.Store(next)
	a.closeContradicted(&old.id, &next.id)
	if next.table != old.table {
		close(old.changed)
		a.placement.DirectoryChanged()
	}
	if next.id.Format > old.id.Format {
		a.logPromise(next.id.Format)
	}
	if next.id.Outdated {
		a.cfg.Stop(admission.CheckSelf(&next.id))
	}
	a.Wake()
	return nil
}

// closeContradicted ends connections that would no longer be admitted (N0, V2).
func (a *Agent) closeContradicted(old, next *datadir.Identity) {
	for id := range next.Started {
		if _, known := old.Started[id]; !known {
			a.net.Recheck(id)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, p := range a.peers {
		if next.Format > old.Format && p.support.Max < next.Format {
			a.net.Disconnect(id)
		}
	}
}

// noteChangesLocked logs member changes in etcd's words, and starts the grace period of removed members.
func (a *Agent) noteChangesLocked(old, next *pdpb.Cluster) {
	if next.Level > old.Level {
		a.log.Log(stepSeverity(next.Level), "raised cluster version", zap.Uint32("from", uint32(old.Level)), zap.Uint32("to", uint32(next.Level)))
	}
	if old.Level == pdpb.LevelStatic {
		a.checkReplicas(next)
	} else if next.Replicas != old.Replicas {
		a.log.Info("changed the number of replicas per region", zap.Int("from", old.Replicas), zap.Int("to", next.Replicas))
	}
	for _, m := range next.Members {
		switch was, known := old.Member(m.ID); {
		case !known:
			a.log.Info("added member", zap.Stringer("added-peer-id", m.ID), zap.Strings("added-peer-peer-urls", m.PeerURLs),
				zap.Bool("added-peer-is-learner", m.State == pdpb.MemberLearner))
		case !reflect.DeepEqual(was.PeerURLs, m.PeerURLs):
			a.log.Info("updated member", zap.Stringer("updated-remote-peer-id", m.ID), zap.Strings("updated-remote-peer-urls", m.PeerURLs))
		}
	}
	for _, m := range old.Members {
		if next.IsRemoved(m.ID) {
			a.log.Info("removed member", zap.Stringer("removed-remote-peer-id", m.ID), zap.Strings("removed-remote-peer-urls", m.PeerURLs))
			a.departed[m.ID] = departure{m.PeerURLs, time.Now()}
		}
	}
}

func (a *Agent) urlsLocked(table *pdpb.Cluster) map[raftid.StoreID][]string {
	urls := make(map[raftid.StoreID][]string, len(table.Members))
	for _, m := range table.Members {
		urls[m.ID] = m.PeerURLs
	}
	for id, d := range a.departed {
		urls[id] = d.urls
	}
	return urls
}

// setPeersLocked tolerates unusable URLs: only a running cluster can correct them.
func (a *Agent) setPeersLocked(table *pdpb.Cluster) {
	if err := a.net.SetPeers(a.urlsLocked(table)); err != nil {
		a.log.Warn("failed to use a member's peer URL", zap.Error(err))
	}
}

func (a *Agent) dropDeparted() {
	a.updateMu.Lock()
	defer a.updateMu.Unlock()
	for id, d := range a.departed {
		if time.Since(d.at) >= removedPeerGrace {
			delete(a.departed, id)
			a.setPeersLocked(a.Table())
			a.mu.Lock()
			delete(a.peers, id)
			a.mu.Unlock()
		}
	}
}

// Run follows the directory, keeps the peers informed and raises the cluster version, until ctx ends.
func (a *Agent) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { a.raiseLevel(ctx) })
	wg.Go(func() { a.logFormerRivals(ctx) })
	tick := time.NewTicker(idleInterval)
	defer tick.Stop()
	var removed <-chan time.Time
	for a.readDirectory() == nil { // an error has stopped the node
		a.dropDeparted()
		a.exchangeWithPeers(ctx, &wg)
		if removed == nil && a.Table().IsRemoved(a.self) {
			removed = time.After(stopDelay)
		}
		select {
		case <-ctx.Done():
			return
		case <-removed:
			a.cfg.Stop(admission.ErrRemoved)
		case <-a.wake:
		case <-tick.C:
		}
	}
}
