package peering

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/backoff"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
)

// peer is what is known about another member's current process. Agent.mu guards it.
type peer struct {
	run          datadir.Run
	support      admission.Support
	tableVersion uint64
	// exchanging is set while a goroutine brings the peer up to date.
	exchanging bool
}

// outOfSync reports whether an exchange would tell either side something new.
func (p *peer) outOfSync(v *view, id raftid.StoreID) bool {
	seen, started := v.id.Started[id]
	return p.tableVersion < v.table.Version || p.support.Promised < v.id.Format || started && seen.Start < p.run.Start
}

// exchangeWithPeers sends changes over existing connections. A member without a replica of pd, or one that was
// just removed, may have no other way to learn them.
func (a *Agent) exchangeWithPeers(ctx context.Context, wg *sync.WaitGroup) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, p := range a.peers {
		if p.exchanging || !p.outOfSync(a.view.Load(), id) {
			continue
		}
		p.exchanging = true
		wg.Go(func() {
			pauses := backoff.New(retryInterval, idleInterval)
			for a.stillOutOfSync(id, p) {
				before := a.view.Load()
				a.exchange(ctx, id)
				if a.view.Load() != before {
					pauses = backoff.New(time.Millisecond, idleInterval)
				}
				if !a.stillOutOfSync(id, p) || pauses.Wait(ctx) != nil {
					return
				}
			}
		})
	}
}

func (a *Agent) stillOutOfSync(id raftid.StoreID, p *peer) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	p.exchanging = a.peers[id] == p && p.outOfSync(a.view.Load(), id)
	return p.exchanging
}

func (a *Agent) exchange(ctx context.Context, to raftid.StoreID) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := a.Introduce(to, func(request []byte) ([]byte, error) { return a.net.Call(ctx, to, rpcid.MemberStatus, request) })
	if err != nil {
		a.log.Debug("failed to exchange status with a peer", zap.Stringer("store", to), zap.Error(err))
	}
}

// serveStatus may sync the identity, so it leaves the stream's goroutine. Each peer has one call in flight.
func (a *Agent) serveStatus(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	a.calls.Go(func() { reply(a.Respond(ctx, payload)) })
}

// Close waits for the calls that are being served. The transport must be closed first.
func (a *Agent) Close() { a.calls.Wait() }

func roundTrip(request *admissionpb.Request, send func([]byte) ([]byte, error)) (*admissionpb.Response, error) {
	data, err := proto.Marshal(request)
	if err == nil {
		data, err = send(data)
	}
	if err != nil {
		return nil, err
	}
	response := &admissionpb.Response{}
	return response, proto.Unmarshal(data, response)
}

// status describes this process to a peer that is known to have the given version of the member table.
func (a *Agent) status(to raftid.StoreID, tableVersion uint64) *admissionpb.Status {
	s := admission.Status(&a.view.Load().id, a.cfg.Hold, to, tableVersion)
	s.PeerUrls = a.cfg.PeerURLs
	s.Unreached = !a.reached.Load()
	return s
}

// Introduce implements transport.Gatekeeper.
func (a *Agent) Introduce(to raftid.StoreID, send func([]byte) ([]byte, error)) error {
	status := a.status(to, a.peer(to).tableVersion)
	response, err := roundTrip(&admissionpb.Request{Status: status, To: uint64(to)}, send)
	if err != nil {
		return err
	}
	if !admission.SameCluster(&a.cfg.Identity, response.Status) {
		return a.meetForeign(to, response.Status)
	}
	// Whoever responds in place of the dialed member is not at its own URL, but may have a newer member table.
	wrong := a.checkResponder(to, response.Status)
	if err := a.meet(response.Status, wrong == nil); err != nil || wrong != nil {
		return errors.Join(wrong, err)
	}
	a.rivals.replaced(response.Status)
	if response.Refusal != "" {
		return errors.New(response.Refusal)
	}
	return nil
}

// checkResponder returns transport.ErrWrongPeer unless a status is that of the dialed member.
func (a *Agent) checkResponder(to raftid.StoreID, s *admissionpb.Status) error {
	if cluster := a.cfg.Identity.ClusterID; s.GetClusterId() != cluster {
		err := fmt.Errorf("%w: cluster ID mismatch: it belongs to cluster %x, this node to %x", transport.ErrWrongPeer, s.GetClusterId(), cluster)
		if a.Joining() && admission.IsRestored(&a.cfg.Identity) {
			return fmt.Errorf("%w; %s", err, restoredAdvice)
		}
		if a.Joining() {
			return fmt.Errorf("%w; %s", err, foundersAdvice)
		}
		return err
	}
	if responder := raftid.StoreID(s.GetStoreId()); responder != to {
		return fmt.Errorf("%w: store ID mismatch: it is member %s, not %s", transport.ErrWrongPeer, responder, to)
	}
	return nil
}

// Respond implements transport.Gatekeeper.
func (a *Agent) Respond(ctx context.Context, data []byte) ([]byte, error) {
	request, response := &admissionpb.Request{}, &admissionpb.Response{}
	if err := proto.Unmarshal(data, request); err != nil {
		return nil, err
	}
	if s := request.Status; s != nil {
		if err := a.meetCaller(ctx, raftid.StoreID(request.To), s); err != nil {
			response.Refusal = err.Error()
		}
		response.Status = a.status(raftid.StoreID(s.StoreId), s.TableVersion)
		if !admission.SameCluster(&a.cfg.Identity, s) {
			response.Status.ListenUrls = a.cfg.ListenURLs
		}
		return proto.Marshal(response)
	}
	if request.DialBack != nil {
		response.DialBack = serveDialBack(ctx, a.cfg.Dial, request.DialBack)
	}
	if request.Claim != nil {
		refusal, err := a.claim(ctx, request.Claim)
		if err != nil {
			return nil, err
		}
		response.ClaimRefusal = uint32(refusal)
	}
	if err := a.readDirectory(); err != nil {
		return nil, err
	}
	response.Description = admission.Describe(&a.view.Load().id)
	return proto.Marshal(response)
}

// meetCaller takes in the status of a node that expects the member to at this address.
func (a *Agent) meetCaller(ctx context.Context, to raftid.StoreID, s *admissionpb.Status) error {
	switch {
	case !admission.SameCluster(&a.cfg.Identity, s):
		a.noteRival(rivalKey{store: raftid.StoreID(s.StoreId)}, to, s)
		call := admission.ForeignCall{Status: s, To: to, Address: transport.DialedAddress(ctx), At: time.Now()}
		return a.update(func(id datadir.Identity) datadir.Identity { // the handshake reports the difference
			return admission.MeetForeignCaller(id, a.cfg.PeerURLs, call)
		})
	case to != a.self:
		s.RecipientRun = nil // it describes the previous member at this address
		return a.meet(s, false)
	case transport.DialedDirectly(ctx):
		a.reached.Store(true)
	}
	err := a.meet(s, false)
	unreached, ok := errors.AsType[*admission.UnreachedError](err)
	if !ok {
		return err
	}
	// Otherwise every restart would wait for the transport's next attempt.
	a.probe(ctx, unreached.Member, unreached.URLs, dialBackTimeout)
	return a.meet(s, false)
}

func (a *Agent) claim(ctx context.Context, c *admissionpb.Claim) (pdpb.Refusal, error) {
	if c.ClusterId != a.cfg.Identity.ClusterID {
		return pdpb.RefusedNotFound, nil
	}
	return a.propose(ctx, &pdpb.Command{Kind: pdpb.ClaimMember, Member: raftid.StoreID(c.MemberId), Claim: c.Number})
}

func (a *Agent) propose(ctx context.Context, cmd *pdpb.Command) (pdpb.Refusal, error) {
	res, err := a.placement.Propose(ctx, order.Event{Kind: order.EventCluster, Command: cmd})
	if err == nil && res.Refusal == 0 {
		err = res.Err()
	}
	if err != nil {
		return 0, err
	}
	return res.Refusal, a.Learn(res.Cluster)
}

func (a *Agent) meet(s *admissionpb.Status, dialed bool) error {
	contact := admission.Contact{Dialed: dialed, NoTLS: a.cfg.Dial.Credentials == nil}
	var refused error
	err := a.update(func(id datadir.Identity) datadir.Identity {
		id, refused = admission.Meet(id, s, contact)
		return id
	})
	if err != nil || refused != nil {
		return errors.Join(err, refused)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	id, run := raftid.StoreID(s.StoreId), admission.CurrentRun(s)
	p := a.peers[id]
	if _, member := a.Table().Member(id); p == nil && !member {
		return nil
	}
	// Under mu, so that a concurrent promise either counts here or finds the peer and disconnects it.
	if err := admission.CheckSupport(id, pdpb.Level(s.LevelMax), a.view.Load().id.Format); err != nil {
		return err
	}
	if p == nil || p.run != run {
		p = &peer{run: run, support: admission.Support{Max: pdpb.Level(s.LevelMax), Hold: s.Hold}}
		a.peers[id] = p
	}
	// Statuses of one process can overtake each other.
	p.support.Promised = max(p.support.Promised, pdpb.Level(s.LevelPromised))
	p.tableVersion = max(p.tableVersion, s.TableVersion)
	a.Wake()
	return nil
}

func (a *Agent) peer(id raftid.StoreID) peer {
	a.mu.Lock()
	defer a.mu.Unlock()
	if p := a.peers[id]; p != nil {
		return *p
	}
	return peer{}
}
