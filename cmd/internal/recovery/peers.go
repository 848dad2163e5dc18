package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/cmd/internal/recovery/survivorpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// A member of a large cluster holds only some ranges. Without a quorum, it exports the others from the members that it
// can reach. They keep no state for that: each page checks anew that its replica can be read at the revision.

const (
	// surveyTimeout covers a replay of PD's log since its checkpoint.
	surveyTimeout = 30 * time.Second
	pageTimeout   = time.Minute
	pageBytes     = 1 << 20
	// keyOverheadBytes is about what the numbers of a key take in a page.
	keyOverheadBytes = 32
)

var (
	survivorLimit = &peercall.Limit{Name: "snapshot", Max: 16}
	surveyCall    = peercall.Method[*survivorpb.SurveyRequest, *survivorpb.SurveyResponse]{
		ID: rpcid.SurveyReplicas, Timeout: surveyTimeout, Limit: survivorLimit,
		Request: peercall.Proto[survivorpb.SurveyRequest](), Response: peercall.Proto[survivorpb.SurveyResponse](),
	}
	pageCall = peercall.Method[[]byte, []byte]{
		ID: rpcid.ReadSurvivor, Timeout: pageTimeout, Limit: survivorLimit, Request: peercall.Bytes(), Response: peercall.Bytes(),
	}
)

// ServeExports lets the exports of other members read this one's replicas.
func ServeExports(peers *peercall.Endpoint, local func() Local) {
	surveyCall.Handle(peers, func(ctx context.Context, req *survivorpb.SurveyRequest) (*survivorpb.SurveyResponse, error) {
		replicas, err := local().serveSurvey(ctx, req.Replicas)
		return &survivorpb.SurveyResponse{Replicas: replicas}, err
	})
	pageCall.Handle(peers, func(ctx context.Context, payload []byte) ([]byte, error) {
		req, err := regionpb.DecodeReadRequest(payload)
		if err != nil {
			return nil, err
		}
		page, err := local().readPage(ctx, req)
		if err != nil {
			return nil, err
		}
		return regionpb.AppendReadResponse(nil, page, nil), nil
	})
}

func (l Local) serveSurvey(ctx context.Context, replicas []*survivorpb.Replica) ([]*survivorpb.Replica, error) {
	h, err := l.history(ctx)
	if err != nil {
		return nil, err
	}
	if len(replicas) == 0 {
		pinned, own, err := l.pin(h)
		if err != nil {
			return nil, err
		}
		return own, pinned.Close()
	}
	for _, r := range replicas {
		at := region.Position{Descriptor: pdpb.Descriptor{ID: pdpb.RegionID(r.Region)}, Item: r.Item}
		r.Through = max(r.Through, int64(h.completeThrough(&at)))
	}
	return replicas, nil
}

// readPage reads keys, or the records of leases, from a pinned state (X4).
func (l Local) readPage(ctx context.Context, req *regionpb.ReadRequest) (page *regionpb.ReadResponse, err error) {
	pinned, err := l.Engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, pinned.Close()) }()
	p, ok, err := positionIn(pinned, req.Region)
	if err != nil {
		return nil, err
	}
	if !ok || !p.Descriptor.Span.Covers(req.Span) || p.Cut < req.Cut || p.Floor > req.Rev {
		return nil, fmt.Errorf("its replica of region %d no longer holds revision %d", req.Region, req.Rev)
	}
	page = &regionpb.ReadResponse{}
	size := 0
	add := func(kv *mvccpb.KeyValue) bool {
		if size >= pageBytes || ctx.Err() != nil {
			page.More, page.Resume = true, kv.Key
			return false
		}
		page.KVs, size = append(page.KVs, kv), size+len(kv.Key)+len(kv.Value)+keyOverheadBytes
		return true
	}
	if req.Leases {
		err = pinned.Records(mvcc.RecordLease, req.Span, func(k mvcc.RecordKey, value []byte) bool {
			return add(&mvccpb.KeyValue{Key: bytes.Clone(k.At), Value: bytes.Clone(value), Lease: k.ID})
		})
	} else {
		err = pinned.Scan(req.Span, req.Rev, mvcc.ScanOptions{}, func(v *mvcc.Version) bool { return add(keyValueOf(v)) })
	}
	return page, errors.Join(err, ctx.Err())
}

func keyValueOf(v *mvcc.Version) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{
		Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value),
		CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease,
	}
}

// withPeers returns the local replicas, which state holds, and those of the reachable members. It leaves out replicas
// that have applied a change of users or roles which this member lacks: the request was not authorized against that, and
// the export would not contain it. unused says why some replicas are missing.
func (l Local) withPeers(ctx context.Context, state spanReader, own []*survivorpb.Replica) (replicas []replica, unused error) {
	all, holders := own, make([]raftid.StoreID, len(own))
	peers := l.Peers.LivePeers()
	responses, failures := surveyCall.CallAll(ctx, l.Peers, peers, &survivorpb.SurveyRequest{})
	for _, store := range peers {
		failure := failures[store]
		for _, r := range responses[store].GetReplicas() {
			if pdpb.Fence(r.Fence) > l.Fence {
				failure = errors.New("it knows later changes of users and roles, so ask it for the snapshot")
				continue
			}
			all, holders = append(all, r), append(holders, store)
		}
		if failure != nil {
			unused = errors.Join(unused, fmt.Errorf("did not use all replicas of member %s: %w", store, failure))
		}
	}
	if len(all) == 0 {
		return nil, unused
	}
	// Only members with a replica of PD know how far an idle replica is complete. One that fails lowers the revision at most.
	responses, _ = surveyCall.CallAll(ctx, l.Peers, l.Peers.LiveMembers(), &survivorpb.SurveyRequest{Replicas: all})
	for i, r := range all {
		for _, resp := range responses {
			if len(resp.Replicas) == len(all) {
				r.Through = max(r.Through, resp.Replicas[i].Through)
			}
		}
		if holders[i] == 0 {
			replicas = append(replicas, replicaOf(state, r))
		} else {
			replicas = append(replicas, replicaOf(&peerReplica{ctx, l.Peers, holders[i], r}, r))
		}
	}
	return replicas, unused
}

// peerReplica reads another member's replica, page by page.
type peerReplica struct {
	ctx   context.Context
	peers *peercall.Endpoint
	store raftid.StoreID
	at    *survivorpb.Replica
}

// Scan implements spanReader. It ignores the options, which only allow it to leave fields out.
func (p *peerReplica) Scan(span mvcc.Span, at mvcc.Revision, _ mvcc.ScanOptions, fn func(*mvcc.Version) bool) error {
	return p.read(regionpb.ReadRequest{Span: span, Rev: at}, func(kv *mvccpb.KeyValue) bool {
		return fn(&mvcc.Version{
			Key: kv.Key, Value: kv.Value, Create: mvcc.Revision(kv.CreateRevision), Mod: mvcc.Revision(kv.ModRevision), Version: kv.Version, Lease: kv.Lease,
		})
	})
}

// Records implements spanReader.
func (p *peerReplica) Records(kind mvcc.RecordKind, span mvcc.Span, fn func(mvcc.RecordKey, []byte) bool) error {
	if kind != mvcc.RecordLease {
		return fmt.Errorf("records of kind %d cannot be read from another member", kind)
	}
	return p.read(regionpb.ReadRequest{Span: span, Rev: mvcc.Latest, Leases: true}, func(kv *mvccpb.KeyValue) bool {
		return fn(mvcc.RecordKey{Kind: kind, At: kv.Key, ID: kv.Lease}, kv.Value)
	})
}

func (p *peerReplica) read(req regionpb.ReadRequest, fn func(*mvccpb.KeyValue) bool) error {
	req.Region, req.Cut = pdpb.RegionID(p.at.Region), pdpb.Cut(p.at.Cut)
	for {
		page, err := p.fetch(&req)
		if err != nil {
			return fmt.Errorf("failed to read %v from member %s: %w", req.Span, p.store, err)
		}
		for _, kv := range page.KVs {
			if !fn(kv) {
				return nil
			}
		}
		if !page.More {
			return nil
		}
		req.Span.Start = page.Resume
	}
}

func (p *peerReplica) fetch(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	data, err := pageCall.Call(p.ctx, p.peers, p.store, regionpb.AppendReadRequest(nil, req))
	if err != nil {
		return nil, err
	}
	page, err := regionpb.DecodeReadResponse(data)
	if err == nil && page.More && bytes.Compare(page.Resume, req.Span.Start) <= 0 {
		return nil, errors.New("the page does not advance")
	}
	return page, err
}
