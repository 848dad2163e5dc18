package router

import (
	"context"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A reader reads regions in a view that its caller has chosen. It finds the region of each key, follows splits and
// moves, and repeats reads that had no result. It cannot take a read point or write. It is safe for concurrent use.
type reader struct {
	directory interface{ Regions() []pdpb.Descriptor }
	replicas  Replicas
	opts      *Options
	counts    counts
	gets      getReader
}

func (r *reader) backoff() backoff { return newBackoff(r.opts) }

// ask reads once from the region that owns a key, of which req is told, and again while nothing was read.
func (r *reader) ask(ctx context.Context, key []byte, req func(d *pdpb.Descriptor) *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	return retry(ctx, r.backoff(), readAgain, func() (*regionpb.ReadResponse, error) {
		d, ok := find(r.directory.Regions(), key)
		if !ok {
			return nil, ErrNoRegion
		}
		q := req(d)
		q.Region, q.Epoch = d.ID, d.Epoch
		resp, err := r.replicas.Read(ctx, *d, q)
		if err != nil {
			return nil, raced(err)
		}
		return resp, nil
	})
}

// visit asks every region of some spans for next to nothing in a view, which waits until its
// replica can serve the view, and returns the lowest revision that an answer carried.
func (r *reader) visit(ctx context.Context, spans []mvcc.Span, v view) (rev mvcc.Revision, any bool, err error) {
	visited := r.visitRemote(ctx, spans, v)
	for _, span := range spans {
		for !span.Empty() {
			var at mvcc.Revision
			var next []byte
			if d, ok := find(r.directory.Regions(), span.Start); ok && visited[epochOf(d)] != nil {
				at, next = visited[epochOf(d)].Rev, d.Span.End
			} else if at, next, err = r.touch(ctx, span.Start, v); err != nil {
				return 0, false, err
			}
			if !any || at < rev {
				rev, any = at, true
			}
			if next == nil {
				break
			}
			span.Start = next
		}
	}
	return rev, any, nil
}

type regionEpoch struct {
	id    pdpb.RegionID
	epoch uint64
}

func epochOf(d *pdpb.Descriptor) regionEpoch { return regionEpoch{d.ID, d.Epoch} }

// visitRemote touches the remote regions of some spans, each once.
func (r *reader) visitRemote(ctx context.Context, spans []mvcc.Span, v view) map[regionEpoch]*regionpb.ReadResponse {
	visited := map[regionEpoch]*regionpb.ReadResponse{}
	var regions []pdpb.Descriptor
	for _, span := range spans {
		for _, d := range overlapping(r.directory.Regions(), span) {
			if _, seen := visited[epochOf(&d)]; !seen {
				visited[epochOf(&d)], regions = nil, append(regions, d)
			}
		}
	}
	request := func(i int) *regionpb.ReadRequest { return touchRequest(&regions[i], regions[i].Span.Start, v) }
	for i, resp := range r.replicas.ReadRemote(ctx, regions, request) {
		visited[epochOf(&regions[i])] = resp
	}
	return visited
}

func touchRequest(d *pdpb.Descriptor, key []byte, v view) *regionpb.ReadRequest {
	return &regionpb.ReadRequest{Region: d.ID, Epoch: d.Epoch, Cut: v.cut, Rev: v.rev, Span: mvcc.Key(key), KeysOnly: true}
}

// touch reads one key without its value, the cheapest read there is. It returns the revision that
// was read and where the next region starts, nil at the end of the key space.
func (r *reader) touch(ctx context.Context, key []byte, v view) (mvcc.Revision, []byte, error) {
	var next []byte
	resp, err := r.ask(ctx, key, func(d *pdpb.Descriptor) *regionpb.ReadRequest {
		next = d.Span.End
		return touchRequest(d, key, v)
	})
	if err != nil {
		return 0, nil, err
	}
	return resp.Rev, next, nil
}
