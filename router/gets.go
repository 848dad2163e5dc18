package router

import (
	"bytes"
	"context"
	"runtime"
	"slices"
	"sync"

	"braid/internal/budget"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Gets that share a read point wake together. Those of one region then share a request to it, which reads their keys
// in order with one iterator (S10). Everything before and after that request is done for each get, as for any range.

const (
	// sharedGetsMax bounds the gets of one request, so that one region's gets still use several processors.
	sharedGetsMax = 32
	// sharedBytes ends a response. It is what two gets may use without being charged, and takes about as long to copy
	// as a get takes to serve.
	sharedBytes = 2 * budget.SmallBytes
	// soloGetsMax bounds the gets that read alone between two attempts to share.
	soloGetsMax = 32 * sharedGetsMax
	// getLanes is more than the number of regions over which gets can be spread and still meet.
	getLanes = 256
)

// GetScheduler stands for Go's scheduler where gets share reads, so that the simulator and tests decide what meets.
type GetScheduler interface {
	// Gather lets other gets run before the first get of a batch reads.
	Gather(ctx context.Context)
	// Resume is called by each other get of the batch when it has stopped waiting.
	Resume(ctx context.Context)
}

// goScheduler yields to the goroutines that are ready to run. With an idle processor that takes no time, and no gets meet.
type goScheduler struct{}

func (goScheduler) Gather(context.Context) { runtime.Gosched() }
func (goScheduler) Resume(context.Context) {}

// isGet reports whether a request reads the whole of one key, at a cut.
func isGet(req *regionpb.ReadRequest, sel selection) bool {
	_, single := req.Span.Single()
	sel.wantCount = false
	return single && req.Cut != 0 && sel == selection{}
}

// batchedGet is one get of a batch. The first get of the batch writes the results before it closes done.
type batchedGet struct {
	req   *regionpb.ReadRequest
	trace *stage.Trace

	served bool
	resp   regionpb.ReadResponse
}

// getBatch is gets of one region in one view. Its lane's mutex guards it while it is open.
type getBatch struct {
	region regionEpoch
	view   view
	gets   []*batchedGet
	done   chan struct{} // nil while there is one get
}

// getLane is where the gets of a region meet. Regions that have the same lane meet less often, and never each other.
type getLane struct {
	mu   sync.Mutex
	open *getBatch
	// solo gets read alone before the next batch opens. pause is what solo was last set to, and decays.
	solo, pause int
	// spared is how many gets fewer than sharedGetsMax a batch takes, since responses have ended early.
	spared int
}

// join adds a get to the open batch, or opens one with it.
func (l *getLane) join(g *batchedGet) (b *getBatch, first bool) {
	region, v := regionEpoch{g.req.Region, g.req.Epoch}, view{g.req.Cut, g.req.Rev}
	l.mu.Lock()
	defer l.mu.Unlock()
	b = l.open
	if b != nil && b.region == region && b.view == v && len(b.gets) < sharedGetsMax-l.spared {
		if b.done == nil {
			b.done = make(chan struct{})
		}
		b.gets = append(b.gets, g)
		return b, false
	}
	l.open = &getBatch{region: region, view: v, gets: []*batchedGet{g}}
	return l.open, true
}

// takeSolo reports whether the next get is to read alone.
func (l *getLane) takeSolo() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.solo == 0 {
		return false
	}
	l.solo--
	return true
}

// seal lets no more gets join a batch.
func (l *getLane) seal(b *getBatch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == b {
		l.open = nil
	}
}

// record takes the outcome of a batch. A response that ends early, at a slow read or a large value, halves the next
// batches, and each whole one adds a get again. Sharing pauses while most batches serve fewer than two gets: because
// gets are few, every read is slow or large, or the region is unavailable. A batch shortens the pause by as much as it
// has shared, because on a busy node many lone gets arrive between the large batches.
func (l *getLane) record(gets, served int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if served == gets {
		l.spared = max(l.spared-1, 0)
	} else if served > 0 && gets > 2 {
		l.spared = max(l.spared, sharedGetsMax-(gets+1)/2)
	}
	if served > 1 {
		l.pause /= served
	} else if served == 0 || gets == 2 {
		l.pause = min(2*l.pause+1, soloGetsMax)
		l.solo = l.pause
	}
}

// getReader reads single keys for a Router.
type getReader struct {
	replicas Replicas
	opts     *Options
	lanes    [getLanes]getLane
}

// read is Stores.Read for a get. A get that its batch has not served reads alone, and so has only errors of its own.
func (r *getReader) read(ctx context.Context, d *pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if lane := &r.lanes[d.ID%getLanes]; !lane.takeSolo() {
		g := &batchedGet{req: req, trace: stage.From(ctx)}
		b, first := lane.join(g)
		if first {
			r.lead(ctx, d, lane, b)
		} else if err := r.await(ctx, b); err != nil {
			return nil, err
		}
		if g.served {
			return &g.resp, nil
		}
	}
	return r.replicas.Read(ctx, *d, req)
}

func (r *getReader) await(ctx context.Context, b *getBatch) error {
	defer r.opts.GetScheduler.Resume(ctx)
	select {
	case <-b.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lead gathers a batch and reads it, on the goroutine of its first get.
func (r *getReader) lead(ctx context.Context, d *pdpb.Descriptor, lane *getLane, b *getBatch) {
	r.opts.GetScheduler.Gather(ctx)
	lane.seal(b)
	if len(b.gets) == 1 {
		lane.record(1, 0)
		return
	}
	defer close(b.done)
	served := r.readBatch(ctx, d, b)
	lane.record(len(b.gets), served)
	if r.opts.OnSharedRead != nil {
		r.opts.OnSharedRead(served)
	}
}

// readBatch serves as many gets as one response holds, and returns their number.
func (r *getReader) readBatch(ctx context.Context, d *pdpb.Descriptor, b *getBatch) (served int) {
	gets := b.gets
	slices.SortFunc(gets, func(x, y *batchedGet) int { return bytes.Compare(x.req.Span.Start, y.req.Span.Start) })
	keys, traces := make([][]byte, len(gets)), make([]*stage.Trace, len(gets))
	for i, g := range gets {
		keys[i], traces[i] = g.req.Span.Start, g.trace
	}
	resp, err := r.replicas.Read(stage.Share(ctx, traces), *d, &regionpb.ReadRequest{
		Region: d.ID, Epoch: d.Epoch, Cut: b.view.cut, Rev: b.view.rev, Keys: keys, Gets: true, MaxBytes: sharedBytes,
		Span: mvcc.Span{Start: keys[0], End: gets[len(gets)-1].req.Span.End},
	})
	if err != nil {
		return 0 // it may be due to one key, or to the first get's deadline; each get repeats the read for its own error
	}
	kvs := resp.KVs
	for _, g := range gets[:resp.KeysRead(keys)] {
		n := 0
		if len(kvs) > 0 && bytes.Equal(kvs[0].Key, g.req.Span.Start) {
			n = 1
		}
		g.served, g.resp = true, regionpb.ReadResponse{KVs: kvs[:n:n], Count: int64(n), Rev: resp.Rev, Now: resp.Now}
		kvs = kvs[n:]
		served++
	}
	return served
}
