// Package fencehold keeps a stream of settings changes from starving requests (F7).
//
// Each change raises the fence, which restarts the writes in progress on all members. A restarted request takes a hold,
// its member tells the others, and the next change waits for the holds that it finds. Holds affect only timing: a lost
// message costs a restart or a delay, and never safety.
package fencehold

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/pdpb"
)

const (
	// renewEvery is how often a member repeats its holds. It also bounds a call, so that one slow peer delays the others little.
	renewEvery = 500 * time.Millisecond
	// lifetime is how long the holds of a silent member delay changes. It allows for two lost renewals.
	lifetime = 3 * renewEvery

	spanVersion = 1
)

// span has the numbers of a member's oldest and newest hold. They count from 1, and are 0 without a hold.
type span struct{ oldest, newest uint64 }

// includes reports whether a hold up to a number is left.
func (s span) includes(newest uint64) bool { return s.oldest != 0 && s.oldest <= newest }

var announcement = peercall.Method[span, peercall.None]{
	ID: rpcid.FenceHolds, Timeout: renewEvery, Response: peercall.Empty(),
	Request: peercall.Binary(
		func(b []byte, s span) []byte {
			return binary.AppendUvarint(binary.AppendUvarint(append(b, spanVersion), s.oldest), s.newest)
		},
		func(d *pdpb.Dec) span {
			d.Version(spanVersion)
			return span{d.Uvarint(), d.Uvarint()}
		}),
}

type announced struct {
	span
	expires time.Time
}

// Holds are the holds of all members, as one member knows them. It is safe for concurrent use.
type Holds struct {
	peers    *peercall.Endpoint
	announce chan struct{} // wakes the announcer

	mu      sync.Mutex
	last    uint64
	local   []uint64 // ascending; bounded by the requests in flight
	remote  map[raftid.StoreID]announced
	changed chan struct{} // closed and replaced when a hold may have ended
}

// New serves the announcements of other members, and makes its own until the endpoint's tasks end.
func New(peers *peercall.Endpoint) *Holds {
	h := &Holds{peers: peers, announce: make(chan struct{}, 1), remote: map[raftid.StoreID]announced{}, changed: make(chan struct{})}
	announcement.HandleInline(peers, func(from raftid.StoreID, s span, reply func(peercall.None, error)) {
		h.receive(from, s)
		reply(peercall.None{}, nil)
	})
	peers.Tasks.Go(h.runAnnouncer)
	return h
}

// Hold delays the changes on all members until release is called. Neither blocks.
func (h *Holds) Hold() (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last++
	number := h.last
	h.local = append(h.local, number)
	task.Wake(h.announce)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if i, found := slices.BinarySearch(h.local, number); found {
			h.local = slices.Delete(h.local, i, i+1)
		}
		h.notifyLocked()
		task.Wake(h.announce)
	}
}

// Await returns once the holds that exist now have been released. It ignores later ones, so that requests cannot
// starve a change either.
func (h *Holds) Await(ctx context.Context) error {
	awaited, _ := h.spans()
	for {
		now, changed := h.spans()
		for member, s := range awaited {
			if !now[member].includes(s.newest) {
				delete(awaited, member)
			}
		}
		if len(awaited) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(renewEvery): // an announcement may have expired
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// spans returns the holds by member, and a channel that is closed when one may have ended.
func (h *Holds) spans() (map[raftid.StoreID]span, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	spans := map[raftid.StoreID]span{}
	if len(h.local) > 0 {
		spans[h.peers.Self] = span{h.local[0], h.local[len(h.local)-1]}
	}
	for member, a := range h.remote {
		if time.Now().Before(a.expires) {
			spans[member] = a.span
		} else {
			delete(h.remote, member)
		}
	}
	return spans, h.changed
}

func (h *Holds) receive(from raftid.StoreID, s span) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.remote[from] = announced{s, time.Now().Add(lifetime)}
	h.notifyLocked()
}

func (h *Holds) notifyLocked() {
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *Holds) runAnnouncer(ctx context.Context) {
	var renew <-chan time.Time
	for {
		select {
		case <-h.announce:
		case <-renew:
		case <-ctx.Done():
			return
		}
		spans, _ := h.spans()
		own, holding := spans[h.peers.Self]
		renew = nil
		if holding {
			renew = time.After(renewEvery)
		}
		// A failed call needs no handling: a hold is repeated, and one whose release was lost expires.
		announcement.CallAll(ctx, h.peers, h.peers.LivePeers(), own)
	}
}
