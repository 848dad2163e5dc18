// Package health finds the regions that cannot serve, including those without a local replica.
//
// It combines the directory, the transport's view of which stores are up, samples of the local replicas, and notices
// from stores whose replicas have problems. A healthy cluster sends nothing, and no region is woken. The tracker and
// assess are deterministic; Monitor gives them the time and the network.
package health

import (
	"errors"
	"fmt"
	"strings"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Kind classifies a Problem.
type Kind string

// The kinds of problems.
const (
	NoQuorum   Kind = "no-quorum"   // too few voters are reachable, or none that has state
	NoLeader   Kind = "no-leader"   // enough are, but they do not elect a leader
	Stalled    Kind = "stalled"     // the local replica, or a remote leader, has work and does not apply it
	Rebuilding Kind = "rebuilding"  // the local voter waits for a snapshot; its peers serve meanwhile
	CatchingUp Kind = "catching-up" // the local voter has old state and waits for its leader, likewise
	Corrupt    Kind = "corrupt"     // there is no copy to repair the region from
)

var predicates = map[Kind]string{
	NoQuorum: "has no quorum", NoLeader: "has no leader", Stalled: "has stopped applying", Rebuilding: "is being rebuilt", Corrupt: "is corrupt",
	CatchingUp: "is catching up",
}

// Problem is one finding about a region.
type Problem struct {
	Kind   Kind
	Region pdpb.RegionID
	Span   mvcc.Span
	Store  raftid.StoreID // of the replica; zero for the whole region
	Detail string         // the evidence
}

// String contains no keys, because health endpoints need no authentication.
func (p Problem) String() string {
	where := ""
	if p.Store != 0 {
		where = " on member " + p.Store.String()
	}
	return fmt.Sprintf("region %d %s%s: %s", p.Region, predicates[p.Kind], where, p.Detail)
}

// Report is a store's view of all regions. It is immutable.
type Report struct {
	Problems    []Problem // in key order
	Regions     int
	Unavailable int // regions that take no writes
	// Lost are the regions in which no voter has state.
	Lost []pdpb.Descriptor

	counts map[Kind]int
	named  []string // the first problems that fail a probe
}

// namedMax bounds the problems in the response to a probe.
const namedMax = 3

func (r *Report) add(kind Kind, d *pdpb.Descriptor, store raftid.StoreID, detail string) {
	p := Problem{Kind: kind, Region: d.ID, Span: d.Span, Store: store, Detail: detail}
	r.Problems = append(r.Problems, p)
	r.counts[kind]++
	if kind != Rebuilding && kind != Corrupt && len(r.named) < namedMax {
		r.named = append(r.named, p.String())
	}
}

// Err names the regions that take no writes or whose local replica is stalled or far behind. Corruption is left
// to its alarm.
func (r *Report) Err() error {
	if len(r.named) == 0 {
		return nil
	}
	text := strings.Join(r.named, "; ")
	if more := r.counts[NoQuorum] + r.counts[NoLeader] + r.counts[Stalled] + r.counts[CatchingUp] - len(r.named); more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return errors.New(text)
}

// WriteErr returns an error if no region takes writes.
func (r *Report) WriteErr() error {
	if r.Unavailable == 0 || r.Unavailable < r.Regions {
		return nil
	}
	return fmt.Errorf("no region is writable: %w", r.Err())
}
