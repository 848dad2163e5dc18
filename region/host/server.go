package host

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// Server executes region requests on a host's replicas, for the local router and, through Handlers,
// for other stores. Methods with a reply function do not block and call it exactly once.
type Server struct {
	Host *Host
	// Pin returns a snapshot of the engine.
	Pin func() (HashState, error)
	// Pool runs the handlers that may block.
	Pool *Pool
	// Memory admits the responses to other stores' reads. Optional.
	Memory *ReadMemory
}

var errNoReplica = regionpb.ErrorOf(regionpb.RegionNotFound)

// Leader returns the leader that the local replica knows of, or 0, and whether that is itself.
func (s *Server) Leader(id pdpb.RegionID) (leader raftid.StoreID, local bool) {
	if r := s.Host.Get(id); r != nil {
		return r.Leader()
	}
	return 0, false
}

// Epoch returns the epoch that the local replica has applied, or 0 if there is no initialized one.
func (s *Server) Epoch(id pdpb.RegionID) uint64 {
	if r := s.Host.Served(id); r != nil {
		return r.Descriptor().Epoch
	}
	return 0
}

// atEpoch returns a region's replica if it has the epoch that the sender expects.
func (s *Server) atEpoch(id pdpb.RegionID, epoch uint64) (*Replica, error) {
	r := s.Host.Get(id)
	if r == nil {
		return nil, errNoReplica
	}
	if d := r.Descriptor(); d.Epoch != epoch {
		return nil, epochMismatch(d)
	}
	return r, nil
}

func epochMismatch(d pdpb.Descriptor) error {
	return &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &d}
}

// Write proposes a write. It is dropped if it is still queued when ctx ends.
func (s *Server) Write(ctx context.Context, req *regionpb.WriteRequest, reply func(*pb.TxnResponse, error)) {
	r := s.Host.Get(req.Region)
	if r == nil {
		reply(nil, errNoReplica)
		return
	}
	r.Write(&region.Write{
		Txn: req.Txn, Lease: req.Lease, Tokens: req.Tokens, Cut: req.Cut, Fence: req.Fence, IfWrites: req.IfWrites,
		Done: ctx.Done(), Trace: stage.From(ctx), Reply: reply,
	})
}

// Read waits until the replica is complete through the request's cut, then reads it.
func (s *Server) Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if r := s.Host.Served(req.Region); r != nil {
		return r.Read(ctx, req)
	}
	return nil, errNoReplica
}

// TryRead is Read without the wait: it fails with NotComplete instead.
func (s *Server) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if r := s.Host.Served(req.Region); r != nil {
		return r.TryRead(req)
	}
	return nil, errNoReplica
}

// Lock takes an attempt's locks for a coordinator on the store owner.
func (s *Server) Lock(owner raftid.StoreID, req *regionpb.LockRequest, reply func(regionpb.LockGrant, error)) {
	r, err := s.atEpoch(req.Region, req.Epoch)
	if err != nil {
		reply(regionpb.LockGrant{}, err)
		return
	}
	r.Lock(&region.Lock{
		Attempt: req.Attempt, Age: req.Age, Owner: owner, Spans: req.Locks, Epoch: req.Epoch, Term: req.Term,
		Heads: req.Heads, Now: req.Now, Fence: req.Fence, Reply: reply,
	})
}

// Prepare prepares an attempt and replies with the decision.
func (s *Server) Prepare(req *regionpb.PrepareRequest, reply func(mvcc.Revision, error)) {
	if r := s.Host.Get(req.Region); r != nil {
		r.Prepare(&region.Prepare{Request: req, Reply: reply})
	} else {
		reply(0, errNoReplica)
	}
}

// Release gives up an attempt's locks unless it is prepared.
func (s *Server) Release(req *regionpb.ReleaseRequest) {
	if r := s.Host.Get(req.Region); r != nil {
		r.Release(req.Attempt)
	}
}

// Renew restarts the lifetime of an attempt's lock.
func (s *Server) Renew(req *regionpb.ReleaseRequest) {
	if r := s.Host.Get(req.Region); r != nil {
		r.Renew(req.Attempt)
	}
}

// StoreDown releases the locks of the coordinators on a store.
func (s *Server) StoreDown(store raftid.StoreID) {
	for _, r := range s.Host.All() {
		if r.Stats().Locks > 0 {
			r.OwnerDown(store)
		}
	}
}

// Split splits a region; see region.Split for the errors.
func (s *Server) Split(req *regionpb.SplitRequest, reply func(error)) {
	if r := s.Host.Get(req.Region); r != nil {
		r.Split(&region.Split{Key: req.Key, Child: req.Child, Auto: req.Auto, Reply: reply})
	} else {
		reply(errNoReplica)
	}
}
