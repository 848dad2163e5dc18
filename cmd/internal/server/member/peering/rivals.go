package peering

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/server/member/admission"
	"braid/cmd/internal/server/member/admission/admissionpb"
	"braid/internal/raftid"
)

const (
	// rivalMemory outlasts the pause after which systemd restarts a node that has stopped, many times over.
	rivalMemory = time.Minute
	// rivalsMax is far above the members of any cluster. Further rivals are refused, but not reported.
	rivalsMax = 1024
)

// Rival is a node that holds another history of the cluster.
type Rival struct {
	Node       string // its peer URLs, or else its id
	Generation string
	Superseded bool // the local generation was recovered from it
	Seen       time.Time
}

// rivals holds the recent contacts with nodes of other generations. It is safe for concurrent use.
type rivals struct {
	mu       sync.Mutex
	contacts map[rivalKey]rivalContact
	// unwritten reports whether the local cluster has never held a key. Until the node is registered, it is true only
	// in a founder's first start.
	unwritten func() bool
}

// rivalKey names the member at whose URL a rival responded, or else the rival that called.
type rivalKey struct {
	store  raftid.StoreID
	dialed bool
}

type rivalContact struct {
	status *admissionpb.Status
	at     time.Time
}

// note reports whether the contact is a new one.
func (r *rivals) note(key rivalKey, s *admissionpb.Status) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	_, known := r.contacts[key]
	if !known && !key.dialed && len(r.contacts) >= rivalsMax {
		return false
	}
	r.contacts[key] = rivalContact{s, time.Now()}
	return !known
}

func (r *rivals) expireLocked() {
	maps.DeleteFunc(r.contacts, func(_ rivalKey, c rivalContact) bool { return time.Since(c.at) > rivalMemory })
}

// replaced forgets the rivals whose place a member of the local generation has taken.
func (r *rivals) replaced(by *admissionpb.Status) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.contacts, func(key rivalKey, c rivalContact) bool {
		return uint64(key.store) == by.StoreId || admission.ShareURL(c.status.PeerUrls, by.PeerUrls)
	})
}

func (r *rivals) recent() (contacts map[rivalKey]rivalContact, unwritten func() bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked()
	return maps.Clone(r.contacts), r.unwritten
}

// check returns why a response obliges this node to stop, or nil.
func (r *rivals) check(id *datadir.Identity) (stop error) {
	contacts, unwritten := r.recent()
	for key, c := range contacts {
		if key.dialed {
			stop = cmp.Or(stop, admission.CheckGeneration(id, key.store, c.status, unwritten()))
		}
	}
	return stop
}

// Registered is called before the node serves clients, once unwritten can tell whether the cluster has never held a key.
// It returns why the node must not serve, or nil.
func (a *Agent) Registered(unwritten func() bool) error {
	a.rivals.mu.Lock()
	a.rivals.unwritten = unwritten
	a.rivals.mu.Unlock()
	return a.rivals.check(&a.view.Load().id)
}

// meetForeign takes in the response of another generation or cluster at a member's URL. That is always a direct
// connection, because each hop of a tunnel has passed the handshake. If it returns nil, the handshake refuses the node.
func (a *Agent) meetForeign(to raftid.StoreID, s *admissionpb.Status) error {
	id := &a.view.Load().id
	a.noteRival(rivalKey{store: to, dialed: true}, to, s)
	stop := a.rivals.check(id)
	if stop != nil {
		a.cfg.Stop(stop)
	}
	return cmp.Or(stop, a.checkResponder(to, s), admission.AwaitRestore(id, s))
}

func (a *Agent) noteRival(key rivalKey, to raftid.StoreID, s *admissionpb.Status) {
	if !admission.IsRival(&a.view.Load().id, to, s) {
		return
	}
	first := a.rivals.note(key, s)
	if first {
		a.logRival(a.describeRival(rivalContact{s, time.Now()}))
	}
}

func (a *Agent) logRival(r Rival) {
	a.log.Error("found a node of another generation of the cluster", zap.String("node", r.Node), zap.String("remote-generation", r.Generation),
		zap.String("local-generation", a.Generation()), zap.String("advice", admission.GenerationAdvice))
}

func (a *Agent) describeRival(c rivalContact) Rival {
	id, s := &a.view.Load().id, c.status
	return Rival{
		Node:       cmp.Or(strings.Join(s.PeerUrls, ","), raftid.StoreID(s.StoreId).String()),
		Generation: admission.Generation(s.ClusterId, s.Terms),
		Superseded: s.ClusterId == id.ClusterID && slices.Contains(id.Lineage.Ancestors, s.Terms),
		Seen:       c.at,
	}
}

// Generation names the history that this node belongs to.
func (a *Agent) Generation() string {
	return admission.Generation(a.cfg.Identity.ClusterID, a.cfg.Identity.Terms)
}

// Rivals lists the nodes of other generations that this one has met recently, or finds now. It takes up to probeTimeout.
func (a *Agent) Rivals(ctx context.Context) []Rival {
	list := a.formerRivals(ctx)
	contacts, _ := a.rivals.recent()
	for _, c := range contacts {
		list = append(list, a.describeRival(c))
	}
	return list
}

// formerRivals asks the members that a recovery has dropped: two that were each recovered would never dial each other.
// A request for a description leaves no trace, so a drill does not alarm the real cluster.
func (a *Agent) formerRivals(ctx context.Context) (list []Rival) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	id := &a.view.Load().id
	for r := range describe(ctx, a.cfg.Dial, id.Lineage.FormerURLs) {
		d := r.description
		if r.err == nil && d.GetClusterId() == id.ClusterID && d.Terms != id.Terms {
			s := &admissionpb.Status{ClusterId: d.ClusterId, Terms: d.Terms, PeerUrls: []string{r.url}}
			list = append(list, a.describeRival(rivalContact{s, time.Now()}))
		}
	}
	return list
}

func (a *Agent) logFormerRivals(ctx context.Context) {
	for _, r := range a.formerRivals(ctx) {
		a.logRival(r)
	}
}
