package region

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/etcdrule"
	"braid/region/regionpb"
)

// checkPut refuses a put with a lease that does not exist and one that wants to keep a part of a
// key that does not exist.
func (e *evaluator) checkPut(r *pb.PutRequest) *regionpb.Error {
	if r.GetLease() != 0 {
		if fault := e.checkLease(r.GetLease()); fault != nil || e.err != nil {
			return fault
		}
	}
	if etcdrule.PutNeedsKey(r) {
		if _, ok := e.look(r.GetKey()); !ok {
			return regionpb.ErrorOf(regionpb.KeyNotFound)
		}
	}
	return nil
}

// put runs a put and fills in resp.
func (e *evaluator) put(r *pb.PutRequest, resp *pb.PutResponse) {
	read := e.look
	if etcdrule.PutNeedsValue(r) {
		read = e.get
	}
	prev, exists := read(r.GetKey())
	if e.stopped() {
		return
	}
	own := revision{num: &e.cmd.num}
	next := pending{mod: own, create: own}
	effect := regionpb.Effect{Key: r.GetKey(), CreateKind: regionpb.CreateNew}
	var state etcdrule.KeyState
	if exists {
		state = etcdrule.KeyState{Version: prev.version, Lease: prev.lease, Value: prev.value}
		next.create = prev.create
		effect.CreateKind = regionpb.CreateResolve
		if create, ok := prev.create.value(); ok {
			effect.CreateKind, effect.Create = regionpb.CreateKnown, create
		}
	}
	state, effect.Detach = etcdrule.Put(r, state)
	next.version, next.value, next.lease = state.Version, state.Value, state.Lease
	effect.Version, effect.Value, effect.Lease = state.Version, state.Value, state.Lease
	if r.GetPrevKv() && exists {
		resp.PrevKv = e.kv(r.GetKey(), &prev)
	}
	e.write(effect, next)
	e.stamp(&resp.Header.Revision)
}

// write makes an effect of the command visible to what is evaluated after it.
func (e *evaluator) write(f regionpb.Effect, p pending) {
	e.cmd.effects = append(e.cmd.effects, f)
	e.cmd.bytes += f.Size()
	e.ov.put(f.Key, p)
}
