package leasesvc

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// Requests to another node travel in batches, one at a time: what arrives meanwhile makes the next. There is no
// delay between batches, because it would limit a client that waits for each response. A request that finds
// a batch older than overtakeAfter starts another, since waiting would double its latency on a busy leader.
const overtakeAfter = 100 * time.Millisecond

// batchMax bounds the questions of a batch, waitingMax those that wait for one; more are turned away
// and come again after a pause.
const (
	batchMax   = 4096
	waitingMax = 64 << 10
)

// callTimeout bounds a call to another node or to a quorum, so that one that is lost does not hold up later ones.
func (s *Service) callTimeout() time.Duration { return 2 * max(s.cfg.Options.Extend, time.Second) }

type peers struct {
	s  *Service
	mu sync.Mutex
	// byID grows with the cluster's nodes and no further.
	byID map[raftid.StoreID]*peer
}

type peer struct {
	mu      sync.Mutex
	waiting []*asked
	senders int
	sentAt  time.Time // of the newest batch
}

func (p *peers) get(id raftid.StoreID) *peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byID[id] == nil {
		p.byID[id] = &peer{}
	}
	return p.byID[id]
}

// forward queues a request for another node, unless that queue is full.
func (p *peers) forward(to raftid.StoreID, a *asked) bool {
	to2 := p.get(to)
	to2.mu.Lock()
	defer to2.mu.Unlock()
	if len(to2.waiting) >= waitingMax {
		return false
	}
	to2.waiting = append(to2.waiting, a)
	if to2.senders == 0 || time.Since(to2.sentAt) > overtakeAfter {
		p.s.mu.Lock()
		if p.s.goLocked(func() { p.send(to, to2) }) {
			to2.senders, to2.sentAt = to2.senders+1, time.Now()
		}
		p.s.mu.Unlock()
	}
	return true
}

// send sends batches until nothing waits. A failed call is Elsewhere, and clears the leader hints of its regions.
func (p *peers) send(to raftid.StoreID, q *peer) {
	for {
		q.mu.Lock()
		batch := q.waiting[:min(len(q.waiting), batchMax)]
		q.waiting = append([]*asked(nil), q.waiting[len(batch):]...)
		if len(batch) == 0 {
			q.senders--
			q.mu.Unlock()
			return
		}
		q.sentAt = time.Now()
		q.mu.Unlock()
		var data []byte
		for _, a := range batch {
			data = binary.AppendVarint(append(data, byte(a.q.kind)), a.q.id)
		}
		ctx, cancel := context.WithTimeout(p.s.ctx, p.s.callTimeout())
		reply, err := p.s.cfg.Cluster.Call(ctx, to, data)
		cancel()
		answers, derr := decodeAnswers(reply, len(batch))
		if err != nil || derr != nil {
			answers = slices.Repeat([]answer{{out: Elsewhere}}, len(batch))
		}
		for i, a := range batch {
			if answers[i].out == Elsewhere { // also if the caller has given up
				p.s.cfg.Cluster.Learn(a.region, raftid.StoreID(answers[i].value))
			}
		}
		p.s.mu.Lock()
		for i, a := range batch {
			p.s.settleLocked(a, answers[i])
		}
		p.s.mu.Unlock()
	}
}

var errBatch = errors.New("leasesvc: malformed batch")

func decodeAnswers(data []byte, n int) ([]answer, error) {
	d := pdpb.NewDec(data)
	list := make([]answer, n)
	for i := range list {
		list[i] = answer{Outcome(d.Byte()), d.Varint()}
		if list[i].out > forget {
			return nil, errBatch
		}
	}
	if d.Failed() || d.More() {
		return nil, errBatch
	}
	return list, nil
}

func decodeRequests(batch []byte) ([]request, error) {
	var list []request
	for len(batch) > 0 {
		kind := requestKind(batch[0])
		id, k := binary.Varint(batch[1:])
		if k <= 0 || len(list) >= batchMax || kind < askRenew || kind > askRemaining {
			return nil, errBatch
		}
		list, batch = append(list, request{kind, id}), batch[1+k:]
	}
	return list, nil
}

func encodeAnswers(answers []answer) (data []byte) {
	for _, a := range answers {
		data = binary.AppendVarint(append(data, byte(a.out)), a.value)
	}
	return data
}

// Serve responds to another node's batch. It does not block, and calls reply once. The sender retries what must wait.
//
// A batch waits here only for quick confirmations, because a retry from a distant node would arrive after they have
// run out. Slow ones are requested ahead, and so are still valid for a retry.
func (s *Service) Serve(batch []byte, reply func([]byte, error)) {
	requests, err := decodeRequests(batch)
	if err != nil {
		reply(nil, err)
		return
	}
	answers := make([]answer, len(requests))
	awaited := map[chan struct{}]struct{}{}
	s.mu.Lock()
	for i, q := range requests {
		answers[i] = s.answerLocked(q)
		if answers[i].out == Unconfirmed {
			region := s.Region(q.id)
			awaited[s.mu.confirming[region]], awaited[s.mu.confirmingRegion[region]] = struct{}{}, struct{}{}
		}
	}
	delete(awaited, nil)
	patience := s.mu.core.o.Extend / slowConfirmDivisor
	waits := len(awaited) > 0 && s.goLocked(func() {
		s.awaitAll(awaited, patience)
		s.answerUnconfirmed(requests, answers)
		reply(encodeAnswers(answers), nil)
	})
	s.mu.Unlock()
	if !waits {
		reply(encodeAnswers(answers), nil)
	}
}

// awaitAll returns when all confirmations have ended, or the time is up.
func (s *Service) awaitAll(confirmations map[chan struct{}]struct{}, limit time.Duration) {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	for ended := range confirmations {
		select {
		case <-ended:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Service) answerUnconfirmed(requests []request, answers []answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, q := range requests {
		if answers[i].out == Unconfirmed {
			answers[i] = s.answerLocked(q)
		}
	}
}
