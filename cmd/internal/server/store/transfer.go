package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
)

// ErrUnavailable marks a request that may succeed later.
var ErrUnavailable = errors.New("unavailable, try later")

const transferVersion = 2

type transfer struct {
	group raftid.GroupID
	to    raftid.ReplicaID
	offer bool
}

var transferCall = peercall.Method[transfer, peercall.None]{
	ID: rpcid.Transfer, Response: peercall.Empty(),
	Request: peercall.Binary(
		func(b []byte, t transfer) []byte {
			b = pdpb.AppendBool(append(b, transferVersion), t.offer)
			return binary.AppendUvarint(binary.AppendUvarint(b, uint64(t.group)), uint64(t.to))
		},
		func(d *pdpb.Dec) transfer {
			d.Version(transferVersion)
			return transfer{offer: d.Bool(), group: raftid.GroupID(d.Uvarint()), to: raftid.ReplicaID(d.Uvarint())}
		}),
}

// Transfer asks the leader of a group to transfer leadership; with offer, only to a replica that keeps up.
func (l *Leaders) Transfer(ctx context.Context, leader raftid.StoreID, group raftid.GroupID, to raftid.ReplicaID, offer bool) error {
	t := transfer{group, to, offer}
	switch leader {
	case 0:
		return fmt.Errorf("group %d has no known leader: %w", group, ErrUnavailable)
	case l.cfg.Peers.Self:
		return l.transferLocal(t)
	}
	if _, err := transferCall.Call(ctx, l.cfg.Peers, leader, t); err != nil {
		return fmt.Errorf("store %s: %w: %w", leader, err, ErrUnavailable)
	}
	return nil
}

func (l *Leaders) transferLocal(t transfer) error {
	if err := l.cfg.Host.CheckTransfer(t.group); err != nil {
		return fmt.Errorf("%w: %w", err, ErrUnavailable)
	}
	if t.offer {
		return l.cfg.Raft.Offer(t.group, t.to)
	}
	return l.cfg.Raft.Transfer(t.group, t.to)
}
