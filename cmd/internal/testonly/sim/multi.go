package sim

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/placement"
	"braid/raftstore"
	"braid/region/host"
)

// startOracle starts pd's client and, if the store has one, its replica of pd.
func (s *store) startOracle(regions *host.Config) (err error) {
	w := s.w
	options := w.aim.clientTimes()
	options.Self, options.Session, options.BatchMax = s.id, s.life<<20, w.aim.batchMax()
	if w.health != nil {
		options.Avoid = s.avoids
	}
	s.client = order.NewClient(order.ClientConfig{
		ClientOptions: options,
		Net:           simNet{s},
		OnDirectory:   func(*order.Directory) { s.directoryChanged() },
		OnMark:        s.markMoved,
	})
	limits, cutter := w.aim.pdLimits()
	limits.EarlyPauseTicks = 1
	limits.DecisionsMax = 6 // so that schedules reach forgotten attempts
	log, orderWAL := s.disk.Log(raftid.PDGroup), s.disk.SharedFsync
	s.disk.SetPriority(raftid.PDGroup)
	if w.mut.priorityInSharedFsync {
		orderWAL = func(bool) {}
	}
	cfg := pd.HostConfig{
		Replica: pd.Config{
			Store: s.id, Life: s.life, Sender: simNet{s}, Net: simNet{s}, Limits: limits, Cutter: cutter,
			OrderWAL: orderWAL,
			OnApply:  func(index, term uint64, e *pd.Entry, res pd.Result) { w.check.cutApplied(s, index, term, e, res) },
			Fates:    s.client.Fates, Metrics: pd.Metrics{EarlyCut: s.earlyCutPassed},
		},
		Group: raftstore.GroupConfig{Log: log}, Groups: raftStore{s}, Client: pdClient{s.client, s}, Tombstones: log.Destroyed(),
	}
	if b := s.bootstrap(); b != nil && !w.aim.oneGroup {
		cfg.Replica.Bootstrap, cfg.Initial = b, placement.InitialPD(b.Stores)
	}
	if s.pd, err = pd.NewHost(cfg); err != nil {
		return err
	}
	regions.Subscriber, regions.Replica.Order = pdClient{s.client, s}, s.client
	if !w.cfg.NoPolicies {
		regions.Replica.Early, regions.Replica.ShortOfCPU = s.pd, s.shortOfCPU
	}
	regions.Replica.SharedFsync = s.pd.SharedFsync
	if w.mut.sharedFsync {
		regions.Replica.SharedFsync = func() bool { return true }
	}
	both := pd.OracleConfig{Client: s.client, Host: s.pd}
	if w.aim.oneGroup {
		s.startSingle(regions)
		both.Single, both.RegionLeader, both.Campaign = s.own.SingleClient, s.own.Leader, raftStore{s}.Campaign
	}
	s.oracle = &oracle{pd.NewOracle(both), s}
	return s.oracle.Reconcile(s.table)
}

// member returns the store's initialized replica of pd, or nil.
func (s *store) member() *pd.Replica {
	if s.pd == nil {
		return nil
	}
	return s.pd.Replica()
}

// pdClient implements pd.HostClient and host.Subscriber.
type pdClient struct {
	*order.Client
	s *store
}

func (c pdClient) Register(r *host.Replica) { c.Client.Register(r.ID(), r) }

// SetMembers hides the local replica if the aim wants streams that cross the network.
func (c pdClient) SetMembers(members []raftid.StoreID) {
	if c.s.w.aim.remote {
		members = slices.DeleteFunc(slices.Clone(members), func(id raftid.StoreID) bool { return id == c.s.id })
	}
	c.Client.SetMembers(members)
}
