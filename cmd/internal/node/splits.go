package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
	"braid/region"
	"braid/region/regionpb"
	"braid/router"
)

// methodSplit asks a region's leader to split it.
const methodSplit transport.Method = 70

const splitVersion = 1

// split divides the region that holds a key there, and returns it as it was, and the new one. Errors are those of
// region.Split, or say that nothing was asked for; EpochMismatch says that the region begins at the key already.
func (n *Node) split(ctx context.Context, key []byte) (d pdpb.Descriptor, child pdpb.RegionID, err error) {
	for {
		var final bool
		if d, child, final, err = n.splitOnce(ctx, key); final || !errors.Is(err, regionpb.ErrorOf(regionpb.EpochMismatch)) {
			return d, child, err
		}
		// The region has been split since the directory was seen last.
		if err := pauseFor(ctx, 10*time.Millisecond); err != nil {
			return d, child, err
		}
	}
}

// splitOnce is one try; final says that it was refused by what the directory says.
func (n *Node) splitOnce(ctx context.Context, key []byte) (d pdpb.Descriptor, child pdpb.RegionID, final bool, err error) {
	o, ok := n.oracle.(*multiOracle)
	if !ok {
		return d, 0, true, errOneRegion
	}
	dir := n.oracle.Directory()
	if dir == nil {
		return d, 0, true, router.ErrNoRegion
	}
	if d, _ = dir.Find(key); !d.CanSplit(key) {
		return d, 0, true, regionpb.ErrorOf(regionpb.EpochMismatch)
	}
	leader, here := n.stores.leader(n.regions.Get(d.ID), &d)
	if !here && leader == 0 {
		return d, 0, true, regionpb.ErrorOf(regionpb.NotLeader) // without an id, which pd would have to write down
	}
	id, err := o.client.AllocIDs(ctx, 1)
	if err != nil {
		return d, 0, true, orderError(err)
	}
	child = pdpb.RegionID(id)
	if here {
		answer := make(chan error, 1)
		n.regions.Get(d.ID).Split(&region.Split{Key: key, Child: child, Reply: func(err error) { answer <- err }})
		select {
		case err = <-answer:
		case <-ctx.Done():
			err = ctx.Err()
		}
		return d, child, false, err
	}
	payload := binary.AppendUvarint([]byte{splitVersion}, uint64(d.ID))
	payload = pdpb.AppendBytes(binary.AppendUvarint(payload, id), key)
	answer, err := n.stores.toLeader(ctx, d.ID, leader, methodSplit, payload)
	if err == nil && len(answer) > 0 {
		led, _ := binary.Uvarint(answer[1:])
		err = &regionpb.Error{Code: regionpb.Code(answer[0]), Leader: raftid.StoreID(led)}
		n.stores.learn(d.ID, err)
	}
	return d, child, false, err
}

// serveSplit answers with nothing, or with the code of the region's error and the leader that it names: a node
// without a replica knows it from nobody else.
func (n *Node) serveSplit(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	d := pdpb.NewDec(payload)
	d.Version(splitVersion)
	id, s := pdpb.RegionID(d.Uvarint()), &region.Split{Child: pdpb.RegionID(d.Uvarint()), Key: bytes.Clone(d.Bytes())}
	if err := d.Done(); err != nil {
		reply(nil, err)
		return
	}
	s.Reply = func(err error) {
		var re *regionpb.Error
		if errors.As(err, &re) {
			reply(binary.AppendUvarint([]byte{byte(re.Code)}, uint64(re.Leader)), nil)
			return
		}
		reply(nil, err)
	}
	if h := n.regions.Get(id); h != nil {
		h.Split(s)
	} else {
		s.Reply(regionpb.ErrorOf(regionpb.RegionNotFound))
	}
}
