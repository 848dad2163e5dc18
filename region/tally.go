package region

import (
	"cmp"

	"braid/mvcc"
	"braid/region/keycount"
	"braid/region/regionpb"
)

// Tallies are the key count cache of a store. All its replicas share one, which bounds the memory.
type Tallies struct{ cache *keycount.Cache }

// TallyOptions configure Tallies; zero fields mean the defaults.
type TallyOptions struct {
	// Bytes bounds the memory. The default is enough for BucketsMax chunks in each of Regions regions.
	Bytes int64
	// Regions and BucketsMax only set the default of Bytes. Defaults 256 and 512.
	Regions, BucketsMax int
	// Worth is how many keys a count must scan before it divides them into chunks. Default and minimum 2*BucketKeys.
	Worth int64
	// BucketKeys is the size of a chunk while memory is plentiful. Default 128.
	BucketKeys int64
}

// NewTallies returns an empty cache.
func NewTallies(o TallyOptions) *Tallies {
	chunks := int64(cmp.Or(o.Regions, 256)) * int64(cmp.Or(o.BucketsMax, 512))
	return &Tallies{keycount.NewCache(keycount.Options{
		Bytes: cmp.Or(o.Bytes, chunks*keycount.ChunkBytes), ChunkKeys: cmp.Or(o.BucketKeys, 128), DivideKeys: o.Worth,
	})}
}

func (t *Tallies) newIndex() *keycount.Index {
	if t == nil {
		return nil
	}
	return t.cache.NewIndex()
}

// resetCounts must precede the publication of a position whose span or data were replaced (S7).
func (a *applier) resetCounts() { a.counts.Reset(a.pos.Descriptor.Span, a.pos.Revision) }

func (a *applier) dropCounts() { a.counts.Close() }

// invalidateCounts covers the whole sweep, part of which a snapshot or an earlier run may have written (S7).
func (a *applier) invalidateCounts(s *sweep) {
	for _, f := range s.effects {
		if f.Range != nil {
			a.counts.Invalidate(mvcc.Span{Start: f.Key, End: f.Range.End}, f.rev)
		}
	}
}

// countResponse serves a request that only counts.
func countResponse(state keycount.Scanner, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if req.WantScan {
		resp := &regionpb.ReadResponse{Scanned: true}
		err := state.Scan(req.Span, state.Resolved, mvcc.ScanOptions{NoMetadata: true}, func(*mvcc.Version) bool {
			resp.Count++
			return true
		})
		return resp, err
	}
	if req.WantKeyBytes {
		n, err := state.Measure(req.Span)
		return &regionpb.ReadResponse{Count: n.Keys, KeyBytes: n.KeyBytes, Measured: true}, err
	}
	n, err := state.Count(req.Span)
	return &regionpb.ReadResponse{Count: n}, err
}
