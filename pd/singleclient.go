package pd

import (
	"errors"
	"sync/atomic"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// SingleReplica is the local replica of a single-group cluster's region.
type SingleReplica interface {
	ProposeMeta(payload []byte, done func(error))
	Applied() regionpb.Position
}

// SingleClientConfig configures a SingleClient. Its functions must not block.
type SingleClientConfig struct {
	SingleConfig // OnChange is set by the client
	Store        raftid.StoreID
	// Replica returns the local replica, or nil while there is no initialized one.
	Replica func() SingleReplica
	// Cluster returns the newest known member table, or nil.
	Cluster func() *pdpb.Cluster
	// Net carries order.MethodPropose to the Serve method of other stores.
	Net order.Net
	// OnDirectory is called for each new version of the directory.
	OnDirectory func()
}

// SingleClient is the counterpart of order.Client in single-group mode. It publishes the state of the
// local Single and sends events to the group's leader. Its own methods are safe for concurrent use.
type SingleClient struct {
	cfg     SingleClientConfig
	machine *Single

	directory atomic.Pointer[order.Directory]
	floor     atomic.Int64
	fence     atomic.Uint64
	turn      atomic.Uint64 // chooses the voter to ask when there is no local replica
}

// NewSingleClient returns a client with a Single of its own.
func NewSingleClient(cfg SingleClientConfig) *SingleClient {
	c := &SingleClient{cfg: cfg}
	cfg.OnChange = c.publish
	c.machine = NewSingle(cfg.SingleConfig)
	return c
}

// Machine returns the Single that the local replica must drive.
func (c *SingleClient) Machine() *Single { return c.machine }

func (c *SingleClient) publish(m *Machine) {
	mark := m.Core().Mark()
	c.floor.Store(int64(mark.Floor))
	c.fence.Store(uint64(mark.Fence))
	// A replica that starts without state loads an older machine than its predecessor had.
	if old := c.directory.Load(); m.Bootstrapped() && (old == nil || old.Version < m.Version()) {
		c.directory.Store(m.Directory())
		c.cfg.OnDirectory()
	}
}

// Directory returns the newest directory, or nil before there is one.
func (c *SingleClient) Directory() *order.Directory { return c.directory.Load() }

// Mark returns the locally applied position. It does not advance beyond a conversion.
func (c *SingleClient) Mark() pdpb.Mark {
	mark := c.applied() // first: the replica may convert meanwhile
	if last := c.machine.lastMark.Load(); last != nil {
		return *last
	}
	return mark
}

func (c *SingleClient) applied() pdpb.Mark {
	r := c.cfg.Replica()
	if r == nil {
		return pdpb.Mark{Floor: order.NoFloor}
	}
	p := r.Applied()
	return pdpb.Mark{Cut: p.Cut, Rev: p.Revision, Floor: mvcc.Revision(c.floor.Load()), Fence: pdpb.Fence(c.fence.Load())}
}

// ProposeFunc orders an event at the leader and calls done once. The error is the result's own, that of
// Net, or a *regionpb.Error. After regionpb.NotLeader the caller may try again.
func (c *SingleClient) ProposeFunc(e order.Event, done func(order.EventResult, error)) {
	const hopsMax = 2 // any voter, then the leader that it names
	hops := 0
	var handle func(order.EventResult, error)
	handle = func(res order.EventResult, err error) {
		var re *regionpb.Error
		switch {
		case err == nil:
			done(res, res.Err())
		case hops < hopsMax && errors.As(err, &re) && re.Code == regionpb.NotLeader && re.Leader != 0 && re.Leader != c.cfg.Store:
			hops++
			c.proposeRemote(re.Leader, &e, handle)
		default:
			done(order.EventResult{}, err)
		}
	}
	c.proposeLocal(e, handle)
}

func (c *SingleClient) proposeLocal(e order.Event, done func(order.EventResult, error)) {
	r := c.cfg.Replica()
	if r == nil {
		done(order.EventResult{}, &regionpb.Error{Code: regionpb.NotLeader, Leader: c.nextVoter()})
		return
	}
	payload, id := c.machine.Command(e)
	r.ProposeMeta(payload, func(err error) {
		res, ok := c.machine.Take(id)
		if err == nil && !ok {
			err = regionpb.ErrorOf(regionpb.Unknown)
		}
		done(res, err)
	})
}

func (c *SingleClient) nextVoter() raftid.StoreID {
	if table := c.cfg.Cluster(); table != nil {
		if voters := table.PD.Voters(); len(voters) > 0 {
			return voters[c.turn.Add(1)%uint64(len(voters))]
		}
	}
	return 0
}

func (c *SingleClient) proposeRemote(to raftid.StoreID, e *order.Event, done func(order.EventResult, error)) {
	c.cfg.Net.Call(to, order.MethodPropose, order.AppendEvent(nil, e), func(data []byte, err error) {
		var r *order.Reply
		if err == nil {
			r, err = order.DecodeReply(order.MethodPropose, data)
		}
		var notLeader *order.NotLeaderError
		switch {
		case err != nil:
		case r.Err == nil:
			done(r.Result, nil)
			return
		case errors.As(r.Err, &notLeader):
			err = &regionpb.Error{Code: regionpb.NotLeader, Leader: notLeader.Leader}
		case errors.Is(r.Err, order.ErrOverloaded):
			err = regionpb.ErrorOf(regionpb.TooManyRequests)
		default:
			err = regionpb.ErrorOf(regionpb.Unknown)
		}
		done(order.EventResult{}, err)
	})
}

// Serve proposes another store's event. It does not block, and calls reply once.
func (c *SingleClient) Serve(payload []byte, reply func([]byte, error)) {
	e, err := order.DecodeEvent(payload)
	if err != nil {
		reply(nil, err)
		return
	}
	c.proposeLocal(e, func(res order.EventResult, err error) {
		r := &order.Reply{Result: res}
		var re *regionpb.Error
		switch {
		case err == nil:
		case !errors.As(err, &re) || !re.NotExecuted():
			r.Err = order.ErrUnknown
		case re.Code == regionpb.TooManyRequests:
			r.Err = order.ErrOverloaded
		default:
			r.Err, r.Role.Leader = &order.NotLeaderError{}, re.Leader
		}
		reply(order.AppendReply(nil, order.MethodPropose, r), nil)
	})
}
