package integrity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/order"
)

// pdCheckPauses is how many RetryPauses lie between two comparisons of PD's state, which read only memory.
const pdCheckPauses = 10

var pdDigestCall = peercall.Method[peercall.None, *integritypb.PDDigestResponse]{
	ID: rpcid.PDDigest, Timeout: waitMax, Request: peercall.Empty(), Response: peercall.Proto[integritypb.PDDigestResponse](),
}

var errLagging = errors.New("no other member is at its position in PD's log")

// pdState compares the members' copies of PD's settings and directory (Q10). It is safe for concurrent use.
type pdState struct {
	peers *peercall.Endpoint
	// copies returns those of the local member: the one that it serves from, and that of its replica of PD.
	copies func() []*order.Directory
	nameOf func(raftid.StoreID) string
	logger *zap.Logger

	mu         sync.Mutex
	digests    map[*order.Directory]*integritypb.PDDigest // of the last copies, which are immutable
	difference string                                     // that is open
	involved   []raftid.StoreID                           // the members whose copies showed it
}

func (c *Checker) localPDCopies() []*order.Directory {
	copies := []*order.Directory{c.cfg.Order.Directory()}
	if r := c.cfg.Order.PDReplica(); r != nil {
		copies = append(copies, r.Directory())
	}
	return copies
}

// runPDChecks compares on PD's leader, and on a member that has found a difference, until that is gone.
func (c *Checker) runPDChecks(ctx context.Context) {
	for task.Sleep(ctx, pdCheckPauses*c.cfg.RetryPause) == nil {
		if leader, _ := c.cfg.Order.Leader(); c.cfg.Interval > 0 && leader == c.cfg.Peers.Self || c.pd.finding() != "" {
			c.pd.compare(ctx)
		}
	}
}

func (s *pdState) finding() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.difference
}

func (s *pdState) serve(context.Context, peercall.None) (*integritypb.PDDigestResponse, error) {
	s.mu.Lock()
	known := s.digests
	s.mu.Unlock()
	resp, digests := &integritypb.PDDigestResponse{}, map[*order.Directory]*integritypb.PDDigest{}
	for _, d := range s.copies() {
		if d == nil || d.Version == 0 || digests[d] != nil {
			continue
		}
		digests[d] = known[d]
		if digests[d] == nil {
			digests[d] = digestPD(d)
		}
		resp.Copies = append(resp.Copies, digests[d])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.digests = digests
	return resp, nil
}

// compare asks all running members, and keeps the result as the finding.
func (s *pdState) compare(ctx context.Context) *integritypb.RegionResult {
	responses, failures := pdDigestCall.CallAll(ctx, s.peers, s.peers.LiveMembers(), peercall.None{})
	result := &integritypb.RegionResult{Id: uint64(raftid.PDGroup), Result: integritypb.RegionResult_MATCH}
	var differences []string
	var involved []raftid.StoreID
	compared := map[raftid.StoreID]map[string]bool{} // in which parts
	members := s.peers.Members()
	for _, store := range members {
		compared[store] = map[string]bool{}
	}
	for _, part := range pdParts {
		for _, hashes := range part.group(responses) {
			group := slices.Concat(slices.Collect(maps.Values(hashes))...)
			for _, store := range group {
				if parts := compared[store]; parts != nil && (len(group) > 1 || len(members) == 1) {
					parts[part.name] = true
				}
			}
			if len(hashes) > 1 {
				involved = append(involved, group...)
				differences = append(differences, fmt.Sprintf("PD's %s differ (%s)", part.name, hashes.describe(s.nameOf)))
			}
		}
	}
	var absent []raftid.StoreID
	for _, store := range members {
		replica := &integritypb.ReplicaResult{Store: uint64(store), Name: s.nameOf(store)}
		result.Replicas = append(result.Replicas, replica)
		if len(compared[store]) == len(pdParts) {
			continue
		}
		absent = append(absent, store)
		absence := errLagging
		if responses[store] == nil {
			absence = cmp.Or(failures[store], errDown)
		}
		result.Result, replica.Error = integritypb.RegionResult_INCOMPLETE, strings.ToValidUTF8(absence.Error(), "?")
	}
	if len(differences) > 0 {
		result.Result = integritypb.RegionResult_DIFFERENT
		result.Detail = strings.Join(differences, "; ") + "; replace the members that are wrong"
	}
	s.note(result.Detail, involved, absent)
	return result
}

// note keeps an open difference until each member that showed it has been compared again, or is removed.
func (s *pdState) note(difference string, involved, absent []raftid.StoreID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if difference == "" && slices.ContainsFunc(absent, func(store raftid.StoreID) bool { return slices.Contains(s.involved, store) }) {
		return
	}
	if difference != "" && s.difference == "" {
		s.logger.Error("copies of PD's state differ", zap.String("hashes", difference))
	}
	s.difference, s.involved = difference, involved
}

// pdPart is a part of PD's state. Each entry of the log that changes it raises its position, so copies at one position
// are those of one log index.
type pdPart struct {
	name string
	of   func(*integritypb.PDDigest) (position uint64, hash []byte)
}

var pdParts = []pdPart{
	{"users, roles and other settings", func(d *integritypb.PDDigest) (uint64, []byte) { return d.Fence, d.Settings }},
	{"regions and members", func(d *integritypb.PDDigest) (uint64, []byte) { return d.Version, d.Directory }},
}

// holders are the members that have each hash, in order.
type holders map[string][]raftid.StoreID

// group returns the hashes at each position, in the order of the positions.
func (p pdPart) group(responses map[raftid.StoreID]*integritypb.PDDigestResponse) (groups []holders) {
	byPosition := map[uint64]holders{}
	for _, store := range slices.Sorted(maps.Keys(responses)) {
		for _, digest := range responses[store].Copies {
			position, hash := p.of(digest)
			if byPosition[position] == nil {
				byPosition[position] = holders{}
			}
			byPosition[position][string(hash)] = slices.Compact(append(byPosition[position][string(hash)], store))
		}
	}
	for _, position := range slices.Sorted(maps.Keys(byPosition)) {
		groups = append(groups, byPosition[position])
	}
	return groups
}

func (h holders) describe(nameOf func(raftid.StoreID) string) string {
	var list []string
	for _, hash := range slices.Sorted(maps.Keys(h)) {
		list = append(list, fmt.Sprintf("%s: %.6x", joinNames(h[hash], nameOf), hash))
	}
	return strings.Join(list, ", ")
}
