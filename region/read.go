package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/region/keycount"
	"braid/region/regionpb"
)

// Read reads the region at a revision, on any replica (S3). It first waits until the replica is resolved through the
// request's cut. Responses are bounded. The error is a *regionpb.Error, ctx's, or the engine's.
func (r *reader) Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if !r.completeFor(req) {
		if err := r.awaitComplete(ctx, req.Cut); err != nil {
			return nil, err
		}
	}
	resp, err := r.readNow(req, ctx.Done())
	if errors.Is(err, errAbandoned) {
		return nil, ctx.Err()
	}
	return resp, err
}

// TryRead is Read, except that it fails with NotComplete where Read would wait.
func (r *reader) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if !r.completeFor(req) {
		return nil, regionpb.ErrorOf(regionpb.NotComplete)
	}
	return r.readNow(req, req.Done)
}

var errAbandoned = regionpb.ErrorOf(regionpb.Abandoned)

func (r *reader) readNow(req *regionpb.ReadRequest, done <-chan struct{}) (*regionpb.ReadResponse, error) {
	r.mu.Lock()
	err, now, peers := r.mu.checkOwner(req.Span), r.mu.resolved, len(r.mu.applied.Descriptor.Peers)
	r.mu.Unlock()
	if err != nil {
		return nil, err
	}
	rev := req.Rev
	switch {
	case rev <= 0:
		rev = now
	case req.Cut == 0 && rev > now:
		return nil, regionpb.ErrorOf(regionpb.FutureRevision)
	}
	resp, err := r.readAt(req, rev, min(rev, now), done)
	if errors.Is(err, keycount.ErrAbandoned) {
		return nil, errAbandoned
	}
	r.mu.Lock()
	lost, floor := r.mu.checkOwner(req.Span), r.mu.applied.Floor
	r.mu.Unlock()
	// The span may have been discarded during the read (X4).
	if lost != nil {
		return nil, lost
	}
	if errors.Is(err, mvcc.ErrCorrupt) && peers > 1 {
		return nil, ErrStopped // the store stops for a repair, and the caller tries another replica
	}
	if err != nil {
		return nil, err
	}
	// The floor is checked after the state was read: it is raised before the first removal, so
	// if it is not above rev now, nothing that was read can have been removed (C1).
	if rev < floor {
		if req.Rev <= 0 {
			// The request named no revision, so it is not at fault: a snapshot is being installed.
			return nil, regionpb.ErrorOf(regionpb.NotComplete)
		}
		return nil, regionpb.ErrorOf(regionpb.Compacted)
	}
	resp.Rev, resp.Now = rev, max(now, rev)
	return resp, nil
}

// readAt reads applied state at rev; nothing is applied between resolved and rev. Counts use resolved, so that a
// request ahead of its cut cannot leave a wrong count in the cache (S7).
func (r *reader) readAt(req *regionpb.ReadRequest, rev, resolved mvcc.Revision, done <-chan struct{}) (*regionpb.ReadResponse, error) {
	bytesMax := int64(r.lim.ReadBytesMax)
	if req.MaxBytes > 0 {
		bytesMax = min(bytesMax, req.MaxBytes)
	}
	if req.Leases || req.Lease != 0 || len(req.Of) > 0 {
		return r.readLeases(req, bytesMax)
	}
	state := keycount.Scanner{Index: r.counts, State: r.cfg.Engine, Resolved: resolved, Floor: r.gcThreshold, Done: done}
	if req.CountOnly {
		resp, err := countResponse(state, req)
		if err != nil {
			return nil, fmt.Errorf("region %d: counting: %w", r.id, err)
		}
		return resp, nil
	}
	if len(req.Keys) > 0 {
		return r.readKeys(req, rev, bytesMax)
	}
	span := req.Span
	if req.Last {
		var err error
		span.Start, err = startOfLast(state, span, rev, req.Limit)
		if err != nil {
			return nil, fmt.Errorf("region %d: scanning backward: %w", r.id, err)
		}
	}
	s := &pageScan{req: req, bytesMax: bytesMax, keysMax: r.lim.ReadKeysMax}
	if err := state.Scan(span, rev, mvcc.ScanOptions{KeysOnly: req.KeysOnly || req.NoValues}, s.visit); err != nil {
		return nil, fmt.Errorf("region %d: scanning: %w", r.id, err)
	}
	resp := &s.resp
	resp.KVs = s.page.kvs
	if resp.More {
		resp.Resume = s.next
	}
	if req.WantCount {
		resp.Count = s.seen
		if resp.LimitHit || resp.More {
			n, err := state.Count(mvcc.Span{Start: s.next, End: req.Span.End})
			if err != nil {
				return nil, fmt.Errorf("region %d: counting: %w", r.id, err)
			}
			resp.Count += n
		}
		if !bytes.Equal(span.Start, req.Span.Start) {
			n, err := state.Count(mvcc.Span{Start: req.Span.Start, End: span.Start})
			if err != nil {
				return nil, fmt.Errorf("region %d: counting: %w", r.id, err)
			}
			resp.Count += n
		}
	}
	return resp, nil
}

// startOfLast returns the first of the last n keys of a span, or the span's start if it has fewer.
func startOfLast(state keycount.Scanner, span mvcc.Span, rev mvcc.Revision, n int64) ([]byte, error) {
	start := span.Start
	err := state.Scan(span, rev, mvcc.ScanOptions{NoMetadata: true, Backward: true}, func(v *mvcc.Version) bool {
		n--
		if n == 0 {
			start = bytes.Clone(v.Key)
		}
		return n > 0
	})
	return start, err
}

// pageScan builds the response to a scan.
type pageScan struct {
	req      *regionpb.ReadRequest
	bytesMax int64
	keysMax  int

	resp regionpb.ReadResponse
	page kvPage
	size int64
	seen int64  // living keys met, matching or not
	next []byte // the key at which the scan stopped early
}

func (s *pageScan) visit(v *mvcc.Version) bool {
	req, n := s.req, len(s.page.kvs)
	match := !(req.MinMod != 0 && v.Mod < req.MinMod || req.MaxMod != 0 && v.Mod > req.MaxMod ||
		req.MinCreate != 0 && v.Create < req.MinCreate || req.MaxCreate != 0 && v.Create > req.MaxCreate)
	if match {
		if req.Limit > 0 && !req.Last && int64(n) >= req.Limit {
			s.resp.LimitHit = true
		} else if n > 0 && (s.size >= s.bytesMax || n >= s.keysMax) {
			s.resp.More = true
		}
		if s.resp.LimitHit || s.resp.More {
			s.next = bytes.Clone(v.Key)
			return false
		}
		kv := s.page.add(v, req.KeysOnly)
		s.size += int64(len(kv.Key) + len(kv.Value) + 32)
	}
	s.seen++
	return true
}

// getsDiskTime of waiting for files ends a response to gets, so that the rest read in parallel. A full batch waits
// about half as long for the page cache.
const getsDiskTime = 2 * time.Millisecond

// readKeys reads single keys.
func (r *reader) readKeys(req *regionpb.ReadRequest, rev mvcc.Revision, bytesMax int64) (*regionpb.ReadResponse, error) {
	for _, key := range req.Keys {
		if !req.Span.Contains(key) {
			return nil, fmt.Errorf("region %d: key %q is not in the span %v that was asked for", r.id, key, req.Span)
		}
	}
	s := &keysScan{req: req, bytesMax: bytesMax, keysMax: r.lim.ReadKeysMax}
	if err := r.cfg.Engine.GetEach(req.Keys, rev, !req.KeysOnly && !req.NoValues, s.visit); err != nil {
		return nil, fmt.Errorf("region %d: reading a key: %w", r.id, err)
	}
	s.resp.KVs = s.page.kvs
	return &s.resp, nil
}

// keysScan builds the response to a read of single keys.
type keysScan struct {
	req      *regionpb.ReadRequest
	bytesMax int64
	keysMax  int

	resp     regionpb.ReadResponse
	page     kvPage
	size     int64
	diskTime time.Duration
	read     int // of req.Keys
}

func (s *keysScan) visit(l mvcc.Lookup) bool {
	if v := l.Version; v != nil && !v.Tombstone() {
		kv := s.page.add(v, s.req.KeysOnly)
		s.size += int64(len(kv.Key) + len(kv.Value) + 32)
	}
	s.diskTime += l.DiskTime
	s.read++
	n := len(s.page.kvs)
	full := n > 0 && (s.size >= s.bytesMax || n >= s.keysMax)
	slow := s.req.Gets && s.diskTime >= getsDiskTime
	if (full || slow) && s.read < len(s.req.Keys) {
		s.resp.More, s.resp.Resume = true, bytes.Clone(s.req.Keys[s.read])
	}
	return !s.resp.More
}

// kvPage collects key-values with few allocations: structs in blocks, bytes in chunks.
type kvPage struct {
	kvs   []*mvccpb.KeyValue
	block []mvccpb.KeyValue
	chunk []byte
	// unyielded is the bytes of keys and values since the last yield.
	unyielded int
}

// yieldBytes of a large read are copied between yields. Go would otherwise make each step of a small request wait
// for its preemption, which takes 10 ms.
const yieldBytes = 256 << 10

func (p *kvPage) add(v *mvcc.Version, keysOnly bool) *mvccpb.KeyValue {
	if p.kvs == nil { // most pages have one key
		first := new(struct {
			block [1]mvccpb.KeyValue
			kvs   [1]*mvccpb.KeyValue
		})
		size := len(v.Key)
		if !keysOnly {
			size += len(v.Value)
		}
		p.block, p.kvs, p.chunk = first.block[:], first.kvs[:0], make([]byte, 0, size)
	} else if len(p.block) == 0 {
		p.block = make([]mvccpb.KeyValue, min(len(p.kvs), 256))
	}
	kv := &p.block[0]
	p.block = p.block[1:]
	kv.Key = p.copy(v.Key)
	kv.ModRevision, kv.CreateRevision, kv.Version = int64(v.Mod), int64(v.Create), v.Version
	if !keysOnly {
		kv.Value, kv.Lease = p.copy(v.Value), v.Lease
	}
	if p.unyielded += len(kv.Key) + len(kv.Value); p.unyielded >= yieldBytes {
		p.unyielded = 0
		runtime.Gosched()
	}
	p.kvs = append(p.kvs, kv)
	return kv
}

func (p *kvPage) copy(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	if cap(p.chunk)-len(p.chunk) < len(b) {
		if len(b) > 8<<10 { // it could leave half of each chunk unused
			return slices.Clip(bytes.Clone(b))
		}
		p.chunk = make([]byte, 0, max(len(b), min(max(2*cap(p.chunk), 128), 64<<10)))
	}
	at := len(p.chunk)
	p.chunk = append(p.chunk, b...)
	return p.chunk[at:len(p.chunk):len(p.chunk)]
}
